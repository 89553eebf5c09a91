//! Steps that change variables.

use super::{assert_accepted, assert_one_error, assert_refused, check_in_file, errors_of_helper, flow};

const REMEDY: &str = "return the value from the step";

#[test]
fn change_in_any_spelling_is_refused() {
    let changes = ["n = 450", "n += 1", "n.total = 1", "n[0] = 1", "(n, _) = pair", "n.push(1)", "fill(&mut n)"];
    for change in changes {
        let body = format!("let mut n = new(); cx.run(NAME, || async {{ {change}; Ok(()) }}).await?; Ok(n)");
        assert_refused(REMEDY, &[("", &body)]);
    }
}

#[test]
fn change_by_any_step_is_refused() {
    let bodies = [
        "let mut n = 0; let action = || async { n = 1; Ok(()) }; cx.run(NAME, action).await?; Ok(n)",
        "let mut n = 0; let work = async { n = 1 }; cx.run(NAME, || async { Ok(work.await) }).await?; Ok(n)",
        "let mut n = 0; cx.run(NAME, || { n = 1; ready(Ok(())) }).await?; Ok(n)",
        "let mut n = 0; cx.transact(NAME, &pool, async |tx| { n = 1; Ok(()) }).await?; Ok(n)",
        "let mut n = 0; join!(cx.run(NAME, || async { n = 1; Ok(()) }), other); Ok(n)",
        "let mut n = 0; cx.run(NAME, || async { input.iter().for_each(|_| n += 1); Ok(()) }).await?; Ok(n)",
        r#"let mut n = 0; cx.run(NAME, || async { n = 1; Ok(()) }).await?; Ok(format!("{n}"))"#,
        "let mut id = 0; cx.run(A, || async { id = 1; Ok(()) }).await?; cx.run(B, || send(id)).await",
        "let mut page = 0; loop { cx.run(NAME, || async { page = fetch(page).await; Ok(()) }).await?; }",
        "let n = Cell::new(0); cx.run(NAME, || async { Ok(n.set(1)) }).await?; Ok(n.get())",
        "let mut n = 0; let r = &mut n; cx.run(NAME, move || async move { *r = 1; Ok(()) }).await?; Ok(n)",
        "for item in &mut items { cx.run(NAME, || async { item.is_sent = true; Ok(()) }).await?; }",
        "cx.run(NAME, || async { self.total = 1; Ok(()) }).await",
    ];
    assert_refused(REMEDY, &bodies.map(|body| ("", body)));

    let helper =
        "async fn pay(&self, cx: &Flow, paid: &mut Vec<u8>) { cx.run(N, || async { Ok(paid.push(1)) }).await; }";
    assert_one_error(&errors_of_helper("", helper), REMEDY, helper);
}

#[test]
fn change_that_a_replay_does_not_lose_is_accepted() {
    let bodies = [
        "let mut n = 0; n += cx.run(NAME, || async { Ok(n + 1) }).await?; Ok(n)",
        "let mut n = 0; cx.run(NAME, move || async move { n += 1; Ok(n) }).await?; Ok(n)",
        "let mut n = 0; cx.run(NAME, || async move { n += 1; Ok(n) }).await?; Ok(n)",
        "let mut n = 0; cx.run_blocking(NAME, move || { n += 1; Ok(n) }).await?; Ok(n)",
        "let mut n = 0; cx.run(NAME, || async { let mut n = n; n += 1; Ok(n) }).await?; Ok(n)",
        "let mut text = new(); cx.run(NAME, || async { text.push('!'); send(&text).await }).await",
        "let mut db = new(); cx.run(A, || async { db.insert(1).await }).await?; cx.run(B, || get(&mut db)).await",
        "let mut db = new(); for _ in input { cx.run(NAME, || query(&mut db)).await?; }",
        "let mut p = new(); cx.run(NAME, || async { p.buffer.clear(); Ok(()) }).await?; Ok(p.name)",
        "for _ in input { let mut n = 0; cx.run(NAME, || async { n += 1; Ok(n) }).await?; }",
        "let mut n = 0; let mut next = || { n += 1; n }; let a = next(); cx.run(NAME, || async { Ok(a) }).await?; Ok(n)",
        "let mut n = 0; let v = input.map(|_| n += 1); cx.run(NAME, || async { Ok(v) }).await?; Ok(n)",
        "let mut n = 0; cx.join(async { n += cx.run(NAME, get).await? }, other).await; Ok(n)",
        "cx.run(NAME, || async { self.queue.push(1); *self.count.lock() += 1; Ok(()) }).await",
    ];
    assert_accepted(&bodies.map(|body| ("", body)));
}

#[test]
fn unknown_method_gets_a_shared_reference_only_if_the_flow_reads_the_variable_later() {
    let step = "cx.run(NAME, || async { Ok(basket.add(1)) }).await?;";
    for (body, is_shared) in [
        (format!("{step} Ok(basket)"), true),
        (format!("if input.is_due {{ {step} }} Ok(basket)"), true),
        (format!("loop {{ show(&basket); {step} }}"), true),
        (format!("{step} {step}"), false),
        (format!("if input.is_due {{ {step} return Ok(None); }} Ok(basket)"), false),
        (format!("if input.is_due {{ {step} }} else {{ drop(basket); }}"), false),
        (format!("{step} basket = new(); Ok(basket)"), false),
    ] {
        let (errors, block) = check_in_file("BLOCK", &flow(&format!("let mut basket = new(); {body}")));
        assert_eq!(errors, [""; 0], "{body}");
        assert_eq!(block.contains("change_of_basket_so_return_it_from_the_step = & basket"), is_shared, "{body}");
    }
}

/// Returns whether the checks refuse `method`, and whether they leave a call in it for the compiler to judge.
fn verdict(method: &str) -> (bool, bool) {
    let file = "fn mark(order: &mut Order) {} fn show(order: &Order) {} BLOCK";
    let (errors, block) = check_in_file(file, method);
    (!errors.is_empty(), block.contains("so_return_it_from_the_step"))
}

const REFUSED: (bool, bool) = (true, false);
const SHARED: (bool, bool) = (false, true);
const UNTOUCHED: (bool, bool) = (false, false);

fn step(code: &str) -> String {
    format!("cx.run(NAME, || async {{ {code} Ok(()) }}).await?;")
}

#[test]
fn change_through_a_binding_counts_only_if_the_owner_is_read_later() {
    let bindings = [
        "for o in &mut all { STEP }",
        "for (i, o) in all.iter_mut().enumerate() { STEP show(i); }",
        "for o in all.values_mut() { STEP }",
        "if let Some(o) = all.get_mut(0) { STEP }",
        "match all.last_mut() { Some(o) => { STEP } None => {} }",
        "let o = all.get_mut(0).ok_or(MISSING)?; STEP",
        "let o = &mut all[0]; STEP",
    ];
    for (code, expected) in [
        ("o.receipts.push(1);", REFUSED),
        ("mark(o);", REFUSED),
        ("fill(&mut o.receipts);", REFUSED),
        ("o.mark_paid();", SHARED),
        ("show(o);", UNTOUCHED),
        ("drop(o);", UNTOUCHED),
        ("o.send()?;", UNTOUCHED),
        ("o.begin(); o.send().await?;", UNTOUCHED),
        ("query(o).await?;", UNTOUCHED),
    ] {
        for binding in bindings {
            let body = format!("let mut all = new(); {}", binding.replace("STEP", &step(code)));
            assert_eq!(verdict(&flow(&format!("{body} Ok(all)"))), expected, "{body}");
            assert_eq!(verdict(&flow(&body)), UNTOUCHED, "{body}");
        }
    }
}

#[test]
fn clients_that_two_loops_lend_to_steps_are_accepted() {
    let round = format!("for client in &mut clients {{ {} }}", step("client.notify();"));
    assert_eq!(verdict(&flow(&format!("let mut clients = new(); {round} {round}"))), UNTOUCHED);
}

#[test]
fn call_on_a_parameter_counts_unless_it_resembles_a_client_or_a_buffer() {
    for (code, expected) in [
        ("o.mark_paid();", SHARED),
        ("charge(o.id).await?; o.mark_paid(); show(o.id);", SHARED),
        ("mark(o);", REFUSED),
        ("o.send().await?; o.close();", UNTOUCHED),
        ("o.execute()?;", UNTOUCHED),
        ("o.reset(); send(o).await?;", UNTOUCHED),
        ("mark(o); send(o).await?;", UNTOUCHED),
        ("writeln!(o)?;", UNTOUCHED),
    ] {
        let helper = format!("#[abide::helper] async fn pay(&self, cx: &Flow, o: &mut Order) {{ {} }}", step(code));
        assert_eq!(verdict(&helper), expected, "{code}");
    }
}

#[test]
fn change_of_an_element_a_text_or_the_object_counts() {
    for (code, expected) in [
        ("all[next()].mark_paid();", SHARED),
        ("all[0].send().await?;", UNTOUCHED),
        ("writeln!(all, \"paid\")?;", REFUSED),
        ("self.mark_paid();", SHARED),
        ("self.mark_paid()?;", SHARED),
        ("let last = self.notes.pop();", SHARED),
        ("self.client.send().await?;", UNTOUCHED),
    ] {
        assert_eq!(verdict(&flow(&format!("let mut all = new(); {} Ok(all)", step(code)))), expected, "{code}");
    }
}
