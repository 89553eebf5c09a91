//! Keeps the options, owner, rights, comments, triggers and rules of a view across a change of its query.
//!
//! If the node cannot act as the grantor of a right, the owner grants it.

use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use crate::batch::TypedParameter;

/// Lists the statements that restore everything but the options and rights of the view `$1`, with the columns `$2`.
const PROPERTIES: &str = "
    WITH parts (class, id, number, name) AS (
        SELECT tableoid, oid, 0, 'VIEW ' || $1 FROM pg_class WHERE oid = $1::regclass
        UNION ALL SELECT 'pg_class'::regclass, attrelid, attnum, format('COLUMN %s.%I', $1, attname)
            FROM pg_attribute WHERE attrelid = $1::regclass AND attname = ANY ($2)
        UNION ALL SELECT tableoid, oid, 0, format('TRIGGER %I ON %s', tgname, $1)
            FROM pg_trigger WHERE tgrelid = $1::regclass
        UNION ALL SELECT tableoid, oid, 0, format('RULE %I ON %s', rulename, $1)
            FROM pg_rewrite WHERE ev_class = $1::regclass)
    SELECT pg_get_triggerdef(oid), 1 AS step FROM pg_trigger WHERE tgrelid = $1::regclass
    UNION ALL SELECT pg_get_ruledef(oid), 1 FROM pg_rewrite WHERE ev_class = $1::regclass AND rulename <> '_RETURN'
    UNION ALL SELECT format('ALTER VIEW %s ALTER %I SET DEFAULT %s', $1, attname, pg_get_expr(adbin, adrelid)), 1
        FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
        WHERE adrelid = $1::regclass AND attname = ANY ($2)
    UNION ALL SELECT format('COMMENT ON %s IS %L', name, description), 2
        FROM parts JOIN pg_description ON (classoid, objoid, objsubid) = (class, id, number)
    UNION ALL SELECT format('SECURITY LABEL FOR %I ON %s IS %L', provider, name, label), 2
        FROM parts JOIN pg_seclabel ON (classoid, objoid, objsubid) = (class, id, number)
    UNION ALL SELECT format('ALTER VIEW %s OWNER TO %s', $1, relowner::regrole), 3
        FROM pg_class WHERE oid = $1::regclass
    ORDER BY step";

/// Lists its grants. Each runs as its grantor if this session may, so that a later `REVOKE … CASCADE` still finds it.
const GRANTS: &str = "
    SELECT format(
        CASE WHEN grantor <> relowner AND pg_has_role(session_user, grantor, 'MEMBER')
                  AND has_schema_privilege(grantor, relnamespace, 'USAGE')
             THEN 'SET LOCAL ROLE %2$s; %1$s; SET LOCAL ROLE %3$I' ELSE '%1$s' END,
        format('GRANT %s %s ON %s TO %s %s', privilege_type, part, $1,
               COALESCE(NULLIF(grantee, 0)::regrole::text, 'PUBLIC'),
               CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END),
        grantor::regrole, current_user)
    FROM pg_class c,
        LATERAL (SELECT '', COALESCE(relacl, acldefault('r', relowner))
                 UNION ALL SELECT format('(%I)', attname), attacl FROM pg_attribute
                 WHERE attrelid = c.oid AND attname = ANY ($2)) lists (part, acl),
        aclexplode(acl) WITH ORDINALITY
    WHERE c.oid = $1::regclass ORDER BY grantor <> relowner, NOT is_grantable, part, ordinality";

/// Revokes all rights on `$1`, except from the roles that may read all of `$2`.
const REVOCATIONS: &str = "
    SELECT DISTINCT format('REVOKE ALL ON %s FROM %s', $1, COALESCE(NULLIF(grantee, 0)::regrole::text, 'PUBLIC'))
    FROM pg_class, aclexplode(COALESCE(relacl, acldefault('r', relowner)))
    WHERE oid = $1::regclass
        AND ($2 IS NULL OR grantee <> relowner AND NOT has_table_privilege(grantee, $2, 'SELECT'))";

/// The statements that give a new view the attachments of a dropped one.
pub(crate) struct ViewAttachments {
    properties: String,
    grants: String,
}

impl ViewAttachments {
    pub(crate) async fn read(client: &Client, view: &str, kept_columns: &[String]) -> Result<Self, Error> {
        let parameters: &[TypedParameter<'_>] = &[(&view, Type::TEXT), (&kept_columns, Type::TEXT_ARRAY)];
        let properties = script(client, PROPERTIES, parameters).await?;
        Ok(Self { properties, grants: script(client, GRANTS, parameters).await? })
    }

    pub(crate) async fn restore(&self, client: &Client, view: &str) -> Result<(), Error> {
        client.batch_execute(&self.properties).await?;
        revoke_defaults(client, view, None).await?;
        client.batch_execute(&self.grants).await
    }
}

/// Gives a new view the owner of `model`, whose policies then apply to it, and no readers that `model` lacks.
pub(crate) async fn protect_like(client: &Client, view: &str, model: &str) -> Result<(), Error> {
    let find = "SELECT format('ALTER VIEW %s OWNER TO %s', $1, relowner::regrole) FROM pg_class \
                WHERE oid = $2::regclass";
    client.batch_execute(&script(client, find, &[(&view, Type::TEXT), (&model, Type::TEXT)]).await?).await?;
    revoke_defaults(client, view, Some(model)).await
}

/// Removes the default privileges of a new view, except those of the readers of `model`.
async fn revoke_defaults(client: &Client, view: &str, model: Option<&str>) -> Result<(), Error> {
    let revocations = script(client, REVOCATIONS, &[(&view, Type::TEXT), (&model, Type::TEXT)]).await?;
    client.batch_execute(&revocations).await
}

/// Returns the clause `WITH` that repeats the options of `view`. It is empty if there are none.
pub(crate) async fn options(client: &Client, view: &str) -> Result<String, Error> {
    let find = "SELECT format('WITH (%s)', array_to_string(reloptions, ', ')) FROM pg_class \
                WHERE oid = to_regclass($1) AND reloptions IS NOT NULL";
    script(client, find, &[(&view, Type::TEXT)]).await
}

async fn script(client: &Client, query: &str, parameters: &[TypedParameter<'_>]) -> Result<String, Error> {
    let rows = client.query_typed(query, parameters).await?;
    Ok(rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<&str>, _>>()?.join("; "))
}
