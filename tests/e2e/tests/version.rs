//! Every place that shows the version includes the commit. A program can also name its own release.

use std::process::Command;

use e2e::{Program, wait};

use crate::app;

const CLI: &str = env!("CARGO_BIN_EXE_e2e-abide");

fn stdout(program: &str, args: &[&str]) -> String {
    String::from_utf8_lossy(&Command::new(program).args(args).output().expect("the program exists").stdout).into_owned()
}

#[tokio::test]
async fn version_flag_status_and_metrics_show_the_commit() {
    for program in [CLI, app("actors")] {
        assert_eq!(stdout(program, &["--version"]), format!("abide {}\n", abide::VERSION));
    }
    let program = Program::new(app("actors"));
    let node = program.start();
    wait::until("the status shows the build", || async {
        let status = stdout(CLI, &["--admin", node.admin.base(), "cluster", "status"]);
        if status.contains(abide::VERSION) { Ok(()) } else { Err(status) }
    })
    .await;
    let (release, commit) = abide::VERSION.trim_end_matches(')').split_once(" (").unwrap_or((abide::VERSION, ""));
    let page = node.admin.get("/metrics").expect().await;
    let sample = format!("abide_build_info{{version=\"{release}\",commit=\"{commit}\"}} 1");
    assert!(page.text().contains(&sample), "{}", page.text());
}

#[tokio::test]
async fn named_release_appears_as_text_and_changes_with_a_deploy() {
    let mut program = Program::new(app("actors"));
    for number in [1, 2] {
        program.set_env("E2E_RELEASE", format!("<b>\"ä{number}\n"));
        let node = program.start();
        wait::until("the status shows the release", || async {
            let status = stdout(CLI, &["--admin", node.admin.base(), "cluster", "status"]);
            let lines = format!("{}\n  releases    <b>\"ä{number} on n1\n", abide::VERSION);
            if status.contains(&lines) { Ok(()) } else { Err(status) }
        })
        .await;
        for (path, shown) in [
            ("/metrics", format!(r#"abide_release_info{{release="<b>\"ä{number}"}} 1"#)),
            ("/ui/cluster", format!(">&lt;b&gt;&quot;ä{number}<")),
        ] {
            let page = node.admin.get(path).expect().await;
            assert!(page.text().contains(&shown), "{}", page.text());
        }
    }
}
