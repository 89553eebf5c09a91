//! Filters on `state_<Service>` that use an index.

use e2e::Process;
use e2e::program::link;

use super::*;

const PARCELS: usize = 60;

/// Stores mixed values in three scopes. A null in the lists leaves the field out.
async fn store_parcels(process: &Process, long: &str) {
    let stages = json!(["Packed", "Sent", "Gone", "Arrived", "Lost", null, 3]);
    let owners = json!(["ada", "bob", "", "é\0", 12, "12", true, [1], null, format!("{long}a"), format!("{long}b")]);
    let weights = json!([0.1, 0.0, -0.0, -2.5, 1, "1", null, 9_007_199_254_740_993_u64]);
    let pick = |values: &Value, number: usize| values[number % values.as_array().unwrap().len()].clone();
    for number in 0..PARCELS {
        let mut fields = json!({
            "stage": pick(&stages, number), "owner": pick(&owners, number), "weight": pick(&weights, number),
            "number": number, "fragile": (number % 10 == 0).then_some(true),
        });
        fields.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        let scope = ["", "/scope/e", "/scope/eu"][number % 3];
        let stored = process.ingress.json(&format!("/restate{scope}/call/Parcel/k{}/store", number / 3), fields);
        assert_eq!(stored.expect().await.status, 200);
    }
}

/// Returns the keys that pass `filter`. As a column, the filter cannot restrict the scan.
async fn scanned_keys(admin: &Http, filter: &str) -> Value {
    let all = rows(admin, &format!("SELECT service_key, {filter} FROM state_Parcel")).await;
    let keys: Vec<_> = all.as_array().unwrap().iter().filter(|row| row[1] == true).map(|row| json!([row[0]])).collect();
    assert!(!keys.is_empty(), "{filter}");
    keys.into()
}

#[tokio::test]
async fn indexed_filter_returns_the_rows_of_a_scan_and_reads_fewer() {
    let long = "x".repeat(300);
    let mut program = Program::new(&link(BANK, "untyped-parcels")).env("ABIDE_PARTITIONS", "2");
    let process = program.start();
    store_parcels(&process, &long).await;
    process.stop();

    program.set_exe(&link(BANK, "parcels"));
    let process = program.start();
    wait::until("the indexes are ready", || async {
        let list: abide_api::IndexList = process.admin.get("/indexes").ok().await;
        if list.indexes.iter().all(|index| index.ready_partitions == 2) { Ok(()) } else { Err(list) }
    })
    .await;
    let select = |filter: &str| format!("SELECT service_key FROM state_Parcel WHERE {filter}");
    for filter in ["stage < 'Packed'", "owner = 'ada' OR number = 1", "weight IS NULL", "NOT fragile"] {
        assert_eq!(rows(&process.admin, &select(filter)).await, scanned_keys(&process.admin, filter).await, "{filter}");
    }
    let mut expected = Vec::new();
    for filter in [
        "owner = 'ada'",
        "owner = ''",
        "owner IN ('12', 'true', '[1]', 'nobody')",
        "owner >= '1' AND owner < 'b'",
        &format!("owner = '{long}a'"),
        &format!("owner > '{long}a'"),
        "stage = 'Gone'",
        "stage = 'Lost' OR stage = '3'",
        "stage = 'Packed' AND number BETWEEN 5 AND 21",
        "number < 2 OR 57 < number",
        "weight = 0.1",
        "weight = 9007199254740992",
        "weight <= 0",
        "fragile = true",
    ] {
        expected.push((select(filter), scanned_keys(&process.admin, filter).await));
    }
    process.stop();

    program.set_env("ABIDE_SQL__SCANNED_ROWS", (PARCELS - 1).to_string());
    let process = program.start();
    assert_eq!(query(&process.admin, &select("weight IS NULL")).expect().await.status, 422);
    for (text, keys) in expected {
        assert_eq!(rows(&process.admin, &text).await, keys, "{text}");
    }
    moving_object_appears_once(&process).await;
    process.stop();
}

async fn moving_object_appears_once(process: &Process) {
    let renumber = |number: u64| process.ingress.json("/Parcel/moving/renumber", number).expect();
    assert_eq!(renumber(100).await.status, 200);
    for number in [u64::MAX, 100].repeat(5) {
        let text = "SELECT service_key FROM state_Parcel WHERE number = 100 OR number > 1000";
        let (_, found) = tokio::join!(renumber(number), rows(&process.admin, text));
        assert_eq!(found, json!([["moving"]]));
    }
}

#[tokio::test]
async fn unmigrated_objects_show_the_values_of_their_handlers() {
    let mut program = Program::new(&link(BANK, "untyped-parcels")).env("ABIDE_PARTITIONS", "1");
    let process = program.start();
    // The only owner that changes lies beyond the first page of the search.
    for number in 10..80 {
        let owner = if number == 79 { "Ada" } else { "bob" };
        let stored =
            process.ingress.json(&format!("/Parcel/k{number}/store"), json!({ "owner": owner, "number": number }));
        assert_eq!(stored.expect().await.status, 200);
    }
    process.stop();

    program.set_exe(&link(BANK, "migrated-parcels"));
    let process = program.start();
    for expected in [json!({ "count": 0, "exact": true, "unmigrated": true }), json!({ "count": 1, "exact": true })] {
        assert_eq!(rows(&process.admin, "SELECT sum(serial) FROM state_Parcel").await, json!([[3_115]]));
        wait::until("the index answers", || async {
            let answer = process.admin.get("/indexes/Parcel/by_owner/count?eq=ada").expect().await;
            if answer.json::<Value>() == expected { Ok(()) } else { Err(answer.text()) }
        })
        .await;
        assert_eq!(rows(&process.admin, "SELECT serial FROM state_Parcel WHERE owner = 'ada'").await, json!([[79]]));
        process.admin.post("/services/Parcel/migrate?limit=100").ok::<Value>().await;
    }
    process.stop();

    program.set_exe(&link(BANK, "untyped-parcels"));
    let process = program.start();
    assert_eq!(process.ingress.json("/Parcel/odd/store", json!({ "number": "x" })).expect().await.status, 200);
    process.stop();
    program.set_exe(&link(BANK, "migrated-parcels"));
    let process = program.start();
    let failed = query(&process.admin, "SELECT sum(serial) FROM state_Parcel").expect().await.text();
    assert!(failed.contains("odd") && failed.contains("cannot be converted"), "{failed}");
    process.stop();
}
