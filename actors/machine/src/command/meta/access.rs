//! Creates and revokes tokens, ends sessions, and turns the checks on and off.
//!
//! | case | answer |
//! |---|---|
//! | a repeat of an applied command | done; nothing changes |
//! | a new token with a name in use, or beyond [`TOKENS_MAX`] | 409 |
//! | a sign-out of a new user beyond [`SIGNED_OUT_USERS_MAX`] | done, and the oldest sessions end; 409 below level 14 |
//! | any command below level 11, or a sign-out or a redaction below level 13 | 409 |
//! | a rotation of the session key below level 14 | 409 |

use abide_model::access::{
    AccessAction, AccessCommand, AccessRow, CreateToken, EndSession, InstallToken, REVOKED_MAX, SIGN_OUT_RETENTION_MS,
    SIGNED_OUT_USERS_MAX, SessionKeyRotation, TOKENS_MAX, TokenUses, USER_SIGN_OUTS_MAX, UserSignOuts, node_token_name,
};
use abide_model::effect::Answer;
use abide_model::id::{Millis, NodeId};
use abide_model::table::{AccessPolicy, AccessTokens};
use abide_model::view::ReadError;

use super::{audit, newer};
use crate::history;
use crate::rule::refusal;
use crate::txn::Txn;

pub(super) fn carry_out(txn: &mut Txn<'_>, command: AccessCommand) -> Result<Answer, ReadError> {
    if !txn.has_level(history::ACCESS_TOKENS) {
        return Ok(refusal::build_too_old("tokens can be used once all nodes are upgraded"));
    }
    let mut policy = txn.get::<AccessPolicy>(&())?.unwrap_or_default();
    let changed = match command.action.ok_or_else(newer)? {
        AccessAction::Install(command) => install(txn, &mut policy, command)?,
        AccessAction::Require(required) => std::mem::replace(&mut policy.required, required) != required,
        AccessAction::Create(command) => match create(txn, &policy, &command)? {
            Ok(changed) => changed,
            Err(refusal) => return Ok(refusal),
        },
        AccessAction::Revoke(hash) => match name_of(txn, &hash)? {
            Some(name) => revoke(txn, &mut policy, &name)?,
            None => false,
        },
        AccessAction::Used(uses) => note_uses(txn, uses).map(|()| false)?,
        AccessAction::Audit(batch) => audit::append(txn, &batch).map(|()| false)?,
        AccessAction::Redact(_) if !txn.has_level(history::AUDIT_REDACTION) => {
            return Ok(refusal::build_too_old("audit entries can be redacted once all nodes are upgraded"));
        }
        AccessAction::Redact(redactions) => audit::redact(txn, redactions).map(|()| false)?,
        AccessAction::EndSession(_) if !txn.has_level(history::SIGN_OUTS) => {
            return Ok(refusal::build_too_old("a sign-out reaches other nodes once all nodes are upgraded"));
        }
        AccessAction::EndSession(session) => match end_session(&mut policy, &session, txn.now()) {
            Ok(changed) => changed,
            Err(_) if txn.has_level(history::SIGN_OUT_EVICTION) => {
                evict_user(&mut policy);
                end_session(&mut policy, &session, txn.now()).is_ok()
            }
            Err(refusal) => return Ok(refusal),
        },
        AccessAction::RotateKey(_) if !txn.has_level(history::SESSION_KEY_ROTATION) => {
            return Ok(refusal::build_too_old("the session key can be rotated once all nodes are upgraded"));
        }
        AccessAction::RotateKey(rotation) => rotate_key(&mut policy, rotation),
    };
    if changed {
        policy.version += 1;
        txn.put::<AccessPolicy>(&(), &policy);
    }
    Ok(Answer::Done)
}

fn install(txn: &mut Txn<'_>, policy: &mut AccessRow, command: InstallToken) -> Result<bool, ReadError> {
    let InstallToken { node, row, session_key } = command;
    if policy.installed.get(&node) == Some(&row.hash) {
        return Ok(false);
    }
    // Nodes may share one file. Its secret gets one name, so that one revocation ends it.
    let is_new = !policy.knows(&row.hash) && name_of(txn, &row.hash)?.is_none();
    let name = node_token_name(NodeId(node));
    revoke(txn, policy, &name)?;
    if is_new {
        txn.put::<AccessTokens>(&name, &row);
    }
    policy.installed.insert(node, row.hash);
    if policy.session_key.is_empty() {
        policy.session_key = session_key;
        if txn.has_level(history::SESSION_KEY_ROTATION) {
            policy.key_generation += 1;
        }
    }
    Ok(true)
}

fn rotate_key(policy: &mut AccessRow, rotation: SessionKeyRotation) -> bool {
    if policy.key_generation != rotation.replaces {
        return false;
    }
    policy.session_key = rotation.key;
    // All sessions end with the old key.
    policy.sign_outs.clear();
    policy.key_generation += 1;
    true
}

fn create(
    txn: &mut Txn<'_>,
    policy: &AccessRow,
    CreateToken { name, row }: &CreateToken,
) -> Result<Result<bool, Answer>, ReadError> {
    if policy.knows(&row.hash) || name_of(txn, &row.hash)?.is_some() {
        return Ok(Ok(false));
    }
    let names = txn.pick_before::<AccessTokens, _>(|name, _| Some(name))?;
    if let Some(taken) = names.iter().find(|taken| taken.eq_ignore_ascii_case(name)) {
        return Ok(Err(refusal::conflict(format!("the token `{taken}` exists; revoke it or choose another name"))));
    }
    if names.len() >= TOKENS_MAX {
        return Ok(Err(refusal::conflict(format!("a cluster has at most {TOKENS_MAX} tokens; revoke unused ones"))));
    }
    txn.insert::<AccessTokens>(name, row);
    Ok(Ok(true))
}

fn revoke(txn: &mut Txn<'_>, policy: &mut AccessRow, name: &String) -> Result<bool, ReadError> {
    let Some(row) = txn.get::<AccessTokens>(name)? else { return Ok(false) };
    txn.delete::<AccessTokens>(name);
    policy.revoked.insert(0, row.hash);
    policy.revoked.truncate(REVOKED_MAX);
    Ok(true)
}

/// A user's full list drops its oldest session and ends that user's older ones. A session that signed out therefore
/// never works again, and no user can end the sessions of another.
fn end_session(policy: &mut AccessRow, session: &EndSession, now: Millis) -> Result<bool, Answer> {
    if policy.has_ended(session) {
        return Ok(false);
    }
    policy.sign_outs.retain(|_, user| now.0 < user.latest_at.saturating_add(SIGN_OUT_RETENTION_MS));
    if policy.sign_outs.len() >= SIGNED_OUT_USERS_MAX && !policy.sign_outs.contains_key(&session.user) {
        return Err(refusal::conflict(format!(
            "a cluster stores the sign-outs of at most {SIGNED_OUT_USERS_MAX} users; \
             `abide tokens rotate-key` ends all sessions"
        )));
    }
    let user = policy.sign_outs.entry(session.user).or_default();
    user.latest_at = now.0;
    user.sessions.insert(session.id, session.started_at);
    if user.sessions.len() > USER_SIGN_OUTS_MAX {
        let oldest = user.sessions.values().copied().min().unwrap_or_default();
        user.sessions.retain(|_, started_at| *started_at > oldest);
        user.since = oldest.saturating_add(1);
    }
    Ok(true)
}

/// Drops the user whose signed-out sessions are the oldest, and ends all sessions of that age in their place.
fn evict_user(policy: &mut AccessRow) {
    let bound = |user: &UserSignOuts| user.sessions.values().map(|at| at.saturating_add(1)).fold(user.since, u64::max);
    if let Some((since, user)) = policy.sign_outs.iter().map(|(id, user)| (bound(user), *id)).min() {
        policy.sign_outs.remove(&user);
        policy.sessions_since = policy.sessions_since.max(since);
    }
}

fn name_of(txn: &Txn<'_>, hash: &[u8]) -> Result<Option<String>, ReadError> {
    Ok(txn.pick_before::<AccessTokens, _>(|name, row| (row.hash == hash).then_some(name))?.pop())
}

fn note_uses(txn: &mut Txn<'_>, uses: TokenUses) -> Result<(), ReadError> {
    for (name, time) in uses.times {
        if let Some(mut row) = txn.get::<AccessTokens>(&name)?.filter(|row| row.last_used_at < Some(time)) {
            row.last_used_at = Some(time);
            txn.put::<AccessTokens>(&name, &row);
        }
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use abide_model::access::TokenRow;
    use abide_model::command::MetaAction;

    use super::*;
    use crate::command::meta::builders::*;
    use crate::testing::World;
    use crate::testing::{LEVEL_10, LEVEL_12, LEVEL_13};

    pub(crate) fn access(action: AccessAction) -> MetaAction {
        MetaAction::Access(AccessCommand { action: Some(action) })
    }

    fn row(hash: u8) -> TokenRow {
        TokenRow { hash: vec![hash], ..TokenRow::default() }
    }

    fn create(name: &str, hash: u8) -> MetaAction {
        access(AccessAction::Create(CreateToken { name: name.into(), row: row(hash) }))
    }

    fn install(node: u32, hash: u8) -> MetaAction {
        access(AccessAction::Install(InstallToken { node, row: row(hash), session_key: vec![hash] }))
    }

    fn revoke(hash: u8) -> MetaAction {
        access(AccessAction::Revoke(vec![hash]))
    }

    fn tokens(world: &World) -> Vec<String> {
        world.rows.all::<AccessTokens>().iter().map(|(name, row)| format!("{name}={}", row.hash[0])).collect()
    }

    #[test]
    fn token_order_repeated_late_changes_nothing() {
        let mut world = cluster(1);
        submit(&mut world, create("ci", 1));
        assert_eq!(unchanged(&mut world, create("ci", 1)), Answer::Done);
        assert_eq!(code(unchanged(&mut world, create("CI", 2))), 419);
        submit(&mut world, revoke(1));
        unchanged(&mut world, create("ci", 1));
        submit(&mut world, create("ci", 2));
        assert_eq!(unchanged(&mut world, revoke(1)), Answer::Done);
        assert_eq!(tokens(&world), ["ci=2"]);
    }

    #[test]
    fn node_token_revoked_stays_revoked_until_its_file_changes() {
        let mut world = cluster(1);
        submit(&mut world, install(1, 1));
        submit(&mut world, install(2, 1));
        assert_eq!(tokens(&world), ["admin-n1=1"]);
        submit(&mut world, revoke(1));
        unchanged(&mut world, install(1, 1));
        submit(&mut world, install(3, 1));
        assert!(tokens(&world).is_empty());
        submit(&mut world, install(1, 2));
        submit(&mut world, install(1, 3));
        assert_eq!(tokens(&world), ["admin-n1=3"]);
        assert_eq!(world.rows.row::<AccessPolicy>(&()).unwrap().session_key, [1]);
    }

    #[test]
    fn key_rotation_below_its_level_or_repeated_late_changes_nothing() {
        let rotate = |replaces, key| access(AccessAction::RotateKey(SessionKeyRotation { replaces, key: vec![key] }));
        let mut world = cluster(1);
        world.machine.set_version(LEVEL_13);
        submit(&mut world, install(1, 1));
        assert_eq!(code(unchanged(&mut world, rotate(0, 2))), 481);

        world.machine.set_version(history::SESSION_KEY_ROTATION);
        submit(&mut world, rotate(0, 2));
        submit(&mut world, rotate(1, 3));
        assert_eq!(unchanged(&mut world, rotate(0, 2)), Answer::Done);
        assert_eq!(world.rows.row::<AccessPolicy>(&()).unwrap().session_key, [3]);
    }

    fn session(number: u64) -> EndSession {
        EndSession { id: number, started_at: 10 * number, user: 1 }
    }

    #[test]
    fn sign_out_is_stored_once_and_only_from_level_13_on() {
        let sign_out = || access(AccessAction::EndSession(session(1)));
        let mut world = cluster(1);
        submit(&mut world, sign_out());
        assert_eq!(unchanged(&mut world, sign_out()), Answer::Done);
        let policy = world.rows.row::<AccessPolicy>(&()).unwrap();
        assert!(policy.has_ended(&session(1)) && !policy.has_ended(&session(0)));

        let mut world = cluster(1);
        world.machine.set_version(LEVEL_12);
        assert_eq!(code(unchanged(&mut world, sign_out())), 481);
    }

    #[test]
    fn key_rotation_makes_room_for_sign_outs() {
        let mut policy = AccessRow::default();
        assert_eq!(end_session(&mut policy, &session(1), Millis(0)), Ok(true));
        assert!(rotate_key(&mut policy, SessionKeyRotation { replaces: 0, key: vec![1] }));
        assert!(policy.sign_outs.is_empty());
    }

    #[test]
    fn sign_outs_beyond_the_limit_stay_ended_and_spare_other_users() {
        let mut policy = AccessRow::default();
        let count = 2 * USER_SIGN_OUTS_MAX as u64;
        for number in 1..=count {
            assert_eq!(end_session(&mut policy, &session(number), Millis(0)), Ok(true));
        }
        assert_eq!(policy.sign_outs[&1].sessions.len(), USER_SIGN_OUTS_MAX);
        assert!((1..=count).all(|number| policy.has_ended(&session(number))));
        assert!(!policy.has_ended(&EndSession { id: 0, ..session(count / 2 + 1) }));
        assert!(!policy.has_ended(&EndSession { user: 2, ..session(0) }));
    }

    #[test]
    fn sign_out_of_one_user_too_many_is_refused_until_sessions_expire() {
        let mut policy = AccessRow::default();
        let of_user = |user| EndSession { user, ..session(1) };
        for user in 1..=SIGNED_OUT_USERS_MAX as u64 {
            assert_eq!(end_session(&mut policy, &of_user(user), Millis(0)), Ok(true));
        }
        let before_expiry = Millis(SIGN_OUT_RETENTION_MS - 1);
        assert_eq!(code(end_session(&mut policy, &of_user(0), before_expiry).unwrap_err()), 419);
        assert_eq!(end_session(&mut policy, &session(2), before_expiry), Ok(true));
        assert_eq!(end_session(&mut policy, &of_user(0), Millis(SIGN_OUT_RETENTION_MS)), Ok(true));
        assert_eq!(policy.sign_outs.len(), 2);
        assert!(policy.has_ended(&session(1)));
    }

    #[test]
    fn sign_out_of_one_user_too_many_ends_the_oldest_sessions_from_level_14_on() {
        let of_user = |user| EndSession { user, ..session(user) };
        let sign_out = |user| access(AccessAction::EndSession(of_user(user)));
        let last = SIGNED_OUT_USERS_MAX as u64 + 1;
        let mut world = cluster(1);
        world.machine.set_version(LEVEL_13);
        for user in 1..last {
            submit(&mut world, sign_out(user));
        }
        assert_eq!(code(unchanged(&mut world, sign_out(last))), 419);

        world.machine.set_version(history::SIGN_OUT_EVICTION);
        submit(&mut world, sign_out(last));
        let policy = world.rows.row::<AccessPolicy>(&()).unwrap();
        assert_eq!(policy.sign_outs.len(), SIGNED_OUT_USERS_MAX);
        assert!((1..=last).all(|user| policy.has_ended(&of_user(user))));
        assert!(!policy.has_ended(&EndSession { user: 0, ..session(2) }));
    }

    #[test]
    fn token_order_below_level_11_is_refused() {
        let mut world = cluster(1);
        world.machine.set_version(LEVEL_10);
        assert_eq!(code(unchanged(&mut world, create("ci", 1))), 481);
    }
}
