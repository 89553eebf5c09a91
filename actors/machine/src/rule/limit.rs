//! The queue and the holders of a cluster-wide limit, in the limit's own partition.
//!
//! A returned permit of a rate limit becomes free one period later. Its holder returns it after the step has started,
//! so no period contains more starts than the limit has permits, however long the messages take.
//!
//! Rate limits with one name and different periods are separate windows, each with its own row. A request joins the
//! window of its period. A waiter whose code declares another period moves to that window alone, because the other
//! waiters may belong to a handler that keeps the old rate.
//!
//! A window that opens for such a waiter continues the old one. It inherits the used permits, and its first positions
//! are those of the old queue, so a backlog keeps its order through a deploy.
//!
//! A tenant may be a key, and its used permits outlast an erasure. Expiries therefore name the window's alias, whose
//! row points to the window. After an erasure, that row has the counts itself while the window has no claimant.
//! Until then, [`TenantWords`] lists the window under each word of its tenant.

use abide_model::effect::{Effect, RuleWarning};
use abide_model::permit::{
    Claimant, InheritedPermits, LimitId, LimitRow, LimitSpec, PermitAction, PermitKey, PermitRow, RATE_WINDOWS_MAX,
};
use abide_model::protocol::Failure;
use abide_model::table::{Empty, Expiry, ExpiryKey, LimitQueues, Limits, Permits, Table as _, TenantWords};
use abide_model::view::ReadError;

use super::{expiry, permit};
use crate::history;
use crate::txn::Txn;

/// Maximum permits that one event grants. A raised limit grants the rest in further commands.
const GRANTS_MAX: usize = 256;

/// Whether a returned permit counts towards a rate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum PermitUse {
    Used,
    Unused,
}

/// A limit that is in use.
#[derive(Clone)]
struct Window {
    limit: LimitId,
    row: LimitRow,
}

/// A claimant's entry among the holders or in the queue.
struct Seat {
    window: Window,
    key: PermitKey,
    permit: PermitRow,
}

/// Returns the failure for a limit that the rules in force refuse.
pub(crate) fn fault(txn: &Txn<'_>, spec: &LimitSpec) -> Option<Failure> {
    if txn.has_level(history::LIMIT_CHANGES) { spec.fault() } else { spec.fault_before_level_13() }
}

pub(crate) fn request(txn: &mut Txn<'_>, spec: &LimitSpec, claimant: &Claimant) -> Result<(), ReadError> {
    if fault(txn, spec).is_some() {
        return Ok(());
    }
    let open = open_windows(txn, spec)?;
    // Each attempt repeats its requests, because a restore may have lost the first one or its grant.
    if txn.has_level(history::PERMIT_RECOVERY)
        && let Some(seat) = find_seat(txn, &open, claimant)?
    {
        let Window { limit, row } = &seat.window;
        if !seat.key.is_waiting {
            permit::send(txn, PermitAction::Grant, limit.spec(row), claimant.clone());
            return Ok(());
        }
        // The claim has not changed, so no update follows. The request of another build may have closed the window.
        let is_outdated = row.per_ms != spec.per_ms || row.max == 0 && spec.max > 0;
        return if is_outdated { follow(txn, spec, claimant, seat, open) } else { Ok(()) };
    }
    let mut window = choose_window(txn, spec, open);
    // The tenant is in use again. If the request comes from an erased key, a repeated search follows it.
    window.row.is_erased = false;
    let permit = PermitRow { position: window.row.tail, since: txn.now().0 };
    enqueue(txn, window, claimant, permit)
}

/// Puts the claimant at the free position of `permit`.
fn enqueue(txn: &mut Txn<'_>, window: Window, claimant: &Claimant, permit: PermitRow) -> Result<(), ReadError> {
    let Window { limit, mut row } = window;
    let Some(key) = key(&limit, claimant, true) else { return Ok(()) };
    txn.insert::<LimitQueues>(&(limit.clone(), permit.position), claimant);
    txn.put::<Permits>(&key, &permit);
    row.head = row.head.min(permit.position);
    row.tail = row.tail.max(permit.position + 1);
    row.waiting += 1;
    grant(txn, &limit, row)
}

fn open_windows(txn: &Txn<'_>, spec: &LimitSpec) -> Result<Vec<Window>, ReadError> {
    let mut open = Vec::new();
    for limit in spec.windows() {
        if let Some(row) = load(txn, &limit)? {
            open.push(Window { limit, row });
        }
    }
    Ok(open)
}

fn load(txn: &Txn<'_>, limit: &LimitId) -> Result<Option<LimitRow>, ReadError> {
    match txn.get::<Limits>(limit)? {
        None => limit.alias().map_or(Ok(None), |alias| txn.get::<Limits>(&alias)),
        found => Ok(found),
    }
}

fn store(txn: &mut Txn<'_>, limit: &LimitId, mut row: LimitRow) {
    let is_unclaimed = row.held == 0 && row.waiting == 0;
    let is_unused = is_unclaimed && row.cooling == 0;
    let alias = if row.has_alias { limit.alias() } else { None };
    let needs_words = limit.is_rate && !is_unused && !row.is_erased && txn.has_level(history::COMPLETE_ERASURES);
    if std::mem::replace(&mut row.has_words, needs_words) != needs_words {
        for word in limit.words() {
            let key = (word.to_owned(), limit.clone());
            if needs_words { txn.insert::<TenantWords>(&key, &Empty {}) } else { txn.delete::<TenantWords>(&key) }
        }
    }
    if is_unused {
        for id in alias.iter().chain([limit]) {
            txn.delete::<Limits>(id);
        }
    } else if let Some(alias) = alias.as_ref().filter(|_| is_unclaimed && row.is_erased) {
        txn.delete::<Limits>(limit);
        txn.put::<Limits>(alias, &row);
    } else {
        txn.put::<Limits>(limit, &row);
        if let Some(alias) = alias {
            txn.put::<Limits>(&alias, &LimitRow { alias_of: limit.tenant.clone(), ..LimitRow::default() });
        }
    }
}

/// Removes the tenant of a rate from the tables once the window has no claimant. Its used permits still count.
pub(crate) fn erase_tenant(txn: &mut Txn<'_>, limit: &LimitId) -> Result<(), ReadError> {
    if limit.alias().is_some()
        && let Some(row) = txn.get::<Limits>(limit)?.filter(|row| !row.is_erased)
    {
        store(txn, limit, LimitRow { has_alias: true, is_erased: true, ..row });
    }
    Ok(())
}

/// Returns the window for `spec`, with the numbers that `spec` gives it.
fn choose_window(txn: &mut Txn<'_>, spec: &LimitSpec, mut open: Vec<Window>) -> Window {
    let has_windows = txn.has_level(history::LIMIT_CHANGES);
    if let Some(place) = open.iter().position(|window| window.row.per_ms == spec.per_ms || !has_windows) {
        let Window { limit, row } = open.swap_remove(place);
        // Builds have no order, so an old one looks like a rollback.
        if spec.max > row.max && row.waiting > 0 {
            let warning = RuleWarning::RaisedLimit { name: spec.name.clone(), from: row.max, to: spec.max };
            txn.emit(Effect::Warn(Box::new(warning)));
        }
        return Window { limit, row: LimitRow { max: spec.max, per_ms: spec.per_ms, ..row } };
    }
    let free = spec.windows().find(|limit| open.iter().all(|window| window.limit != *limit));
    if let Some(mut last) = open.pop().filter(|_| free.is_none()) {
        // The fewest permits in the longest period satisfy both rates.
        last.row.max = spec.max.min(last.row.max);
        last.row.per_ms = spec.per_ms.max(last.row.per_ms);
        return last;
    }
    let row = LimitRow { max: spec.max, per_ms: spec.per_ms, ..LimitRow::default() };
    Window { limit: free.unwrap_or_else(|| spec.id()), row }
}

fn find_seat(txn: &Txn<'_>, open: &[Window], claimant: &Claimant) -> Result<Option<Seat>, ReadError> {
    for window in open {
        for key in [false, true].into_iter().filter_map(|is_waiting| key(&window.limit, claimant, is_waiting)) {
            if let Some(permit) = txn.get::<Permits>(&key)? {
                return Ok(Some(Seat { window: window.clone(), key, permit }));
            }
        }
    }
    Ok(None)
}

/// Applies the numbers that the code of a claimant now declares.
pub(crate) fn update(txn: &mut Txn<'_>, spec: &LimitSpec, claimant: &Claimant) -> Result<(), ReadError> {
    if fault(txn, spec).is_some() {
        return Ok(());
    }
    let open = open_windows(txn, spec)?;
    let Some(seat) = find_seat(txn, &open, claimant)? else { return Ok(()) };
    follow(txn, spec, claimant, seat, open)
}

/// Sets the number of permits of a concurrency limit, if it is in use.
pub(crate) fn resize(txn: &mut Txn<'_>, spec: &LimitSpec) -> Result<(), ReadError> {
    let limit = spec.id();
    load(txn, &limit)?.map_or(Ok(()), |row| grant(txn, &limit, LimitRow { max: spec.max, ..row }))
}

/// Gives the window for `spec` its numbers, and moves a waiting claimant there.
fn follow(
    txn: &mut Txn<'_>,
    spec: &LimitSpec,
    claimant: &Claimant,
    seat: Seat,
    open: Vec<Window>,
) -> Result<(), ReadError> {
    let mut window = choose_window(txn, spec, open);
    if window.limit == seat.window.limit || !seat.key.is_waiting {
        return grant(txn, &window.limit, window.row);
    }
    // Every stored window has had a request.
    let is_new = window.row.tail == 0;
    if is_new {
        inherit(txn, &mut window, &seat.window.row);
    }
    let mut permit = seat.permit;
    let is_taken = txn.get::<LimitQueues>(&(window.limit.clone(), permit.position))?.is_some();
    if is_taken || permit.position > window.row.tail {
        permit.position = window.row.tail;
    }
    vacate(txn, seat, PermitUse::Unused)?;
    enqueue(txn, window, claimant, permit)
}

/// Makes a new window continue the window `old`. The used permits are free after the shorter period.
fn inherit(txn: &mut Txn<'_>, window: &mut Window, old: &LimitRow) {
    let Window { limit, row } = window;
    row.head = old.tail;
    row.tail = old.tail;
    let permits = old.held.saturating_add(old.cooling);
    if permits > 0 {
        let ms = row.per_ms.min(old.per_ms);
        let number = set_expiry(txn, limit, row, ms);
        row.cooling = permits;
        row.inherited = Some(InheritedPermits { number, permits });
    }
}

/// Returns the claimant's permit, or removes it from the queue.
pub(crate) fn release(
    txn: &mut Txn<'_>,
    spec: &LimitSpec,
    claimant: &Claimant,
    usage: PermitUse,
) -> Result<(), ReadError> {
    if fault(txn, spec).is_some() {
        return Ok(());
    }
    let mut open = open_windows(txn, spec)?;
    match find_seat(txn, &open, claimant)? {
        Some(seat) => vacate(txn, seat, usage),
        // Replicas compare their writes, and those of older builds write the row again.
        None => open.pop().map_or(Ok(()), |window| grant(txn, &window.limit, window.row)),
    }
}

fn vacate(txn: &mut Txn<'_>, seat: Seat, usage: PermitUse) -> Result<(), ReadError> {
    let Window { limit, mut row } = seat.window;
    txn.delete::<Permits>(&seat.key);
    if seat.key.is_waiting {
        txn.delete::<LimitQueues>(&(limit.clone(), seat.permit.position));
        row.waiting = row.waiting.saturating_sub(1);
    } else {
        row.held = row.held.saturating_sub(1);
        if limit.is_rate && usage == PermitUse::Used {
            let per_ms = row.per_ms;
            cool(txn, &limit, &mut row, per_ms);
        }
    }
    grant(txn, &limit, row)
}

/// Frees the permits of the expiry with `number`, whose period has passed.
pub(crate) fn cooled(txn: &mut Txn<'_>, limit: &LimitId, number: u64) -> Result<(), ReadError> {
    let Some(mut row) = load(txn, limit)? else { return Ok(()) };
    if limit.is_alias() && !row.alias_of.is_empty() {
        let window = limit.window - RATE_WINDOWS_MAX;
        return cooled(txn, &LimitId { tenant: row.alias_of, window, ..limit.clone() }, number);
    }
    let inherited = row.inherited.take_if(|inherited| inherited.number == number);
    let freed = inherited.map_or(1, |inherited| inherited.permits);
    row.cooling = row.cooling.saturating_sub(freed);
    grant(txn, limit, row)
}

/// Keeps one permit unavailable for `ms`.
fn cool(txn: &mut Txn<'_>, limit: &LimitId, row: &mut LimitRow, ms: u64) {
    row.cooling += 1;
    set_expiry(txn, limit, row, ms);
}

/// Schedules a call of [`cooled`] in `ms`, and returns its number.
fn set_expiry(txn: &mut Txn<'_>, limit: &LimitId, row: &mut LimitRow, ms: u64) -> u64 {
    let number = txn.next_incarnation();
    let alias = limit.alias().filter(|_| txn.has_level(history::COMPLETE_ERASURES));
    row.has_alias |= alias.is_some();
    let what = Expiry::Permit(Box::new(alias.unwrap_or_else(|| limit.clone())), number);
    expiry::set(txn, ExpiryKey { due: txn.now().plus(ms), what });
    number
}

/// Grants the free permits in the order of the queue, and writes the row.
fn grant(txn: &mut Txn<'_>, limit: &LimitId, mut row: LimitRow) -> Result<(), ReadError> {
    let mut granted = 0;
    while row.waiting > 0 && row.held.saturating_add(row.cooling) < row.max {
        if granted == GRANTS_MAX {
            cool(txn, limit, &mut row, 0);
            break;
        }
        let (position, claimant) = first(txn, limit, &row)?;
        txn.delete::<LimitQueues>(&(limit.clone(), position));
        if let Some(waiting) = key(limit, &claimant, true) {
            txn.delete::<Permits>(&waiting);
            let held = PermitKey { is_waiting: false, ..waiting };
            txn.put::<Permits>(&held, &PermitRow { position, since: txn.now().0 });
        }
        row.head = position + 1;
        row.waiting -= 1;
        row.held += 1;
        permit::send(txn, PermitAction::Grant, limit.spec(&row), claimant);
        granted += 1;
    }
    store(txn, limit, row);
    Ok(())
}

/// Returns the first position of a queue that is not empty, and its claimant.
fn first(txn: &Txn<'_>, limit: &LimitId, row: &LimitRow) -> Result<(u64, Claimant), ReadError> {
    let at = |position| (limit.clone(), position);
    if let Some(claimant) = txn.get::<LimitQueues>(&at(row.head))? {
        return Ok((row.head, claimant));
    }
    let from = LimitQueues::encode_key(&at(row.head));
    let to = LimitQueues::encode_key(&at(row.tail));
    let empty = || ReadError(format!("limit `{}` counts waiters, but its queue is empty", limit.name));
    let found = txn.first_keys::<LimitQueues>(&from, &to, 1)?.pop().ok_or_else(empty)?;
    Ok((found.1, txn.get::<LimitQueues>(&found)?.ok_or_else(empty)?))
}

fn key(limit: &LimitId, claimant: &Claimant, is_waiting: bool) -> Option<PermitKey> {
    Some(PermitKey { limit: limit.clone(), is_waiting, invocation: claimant.id()?, ticket: claimant.ticket })
}
