//! The projections of a node, from its code and its settings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use abide_engine::config::{PostgresConfig, Secret};
use abide_engine::sink::{Projection, SinkColumns};
use abide_sdk::Registry;
use abide_sdk::host::Executable;

use crate::catalog::SHARED_TABLES;
use crate::connection::{PostgresEndpoint, PostgresPool};
use crate::error::{InvalidProjection, ProjectionMistake};
use crate::fields::{ChosenTypes, PostgresType, conversion_of};
use crate::layout::ProjectionLayout;
use crate::quote::SqlName;
use crate::sink::PostgresSink;

/// The database that receives a projection. `Debug` hides the connection string.
#[derive(Clone, Debug)]
pub struct Postgres {
    source: ConnectionSource,
    name: Option<String>,
    types: ChosenTypes,
}

#[derive(Clone, Debug)]
enum ConnectionSource {
    Text(Secret),
    /// The name is hidden too, in case it is a connection string by mistake.
    Variable(Secret),
}

impl Postgres {
    /// Takes a URL such as `postgres://user:password@host/database`, or pairs such as `host=db user=app`. The node
    /// refuses to start if the string is malformed, but not if the database is unreachable.
    #[must_use]
    pub fn new(connection: impl Into<String>) -> Self {
        Self { source: ConnectionSource::Text(Secret::from(connection.into())), name: None, types: ChosenTypes::new() }
    }

    /// Like [`Postgres::new`], but reads the string from an environment variable when the node starts.
    #[must_use]
    pub fn from_env(variable: impl Into<String>) -> Self {
        Self {
            source: ConnectionSource::Variable(Secret::from(variable.into())),
            name: None,
            types: ChosenTypes::new(),
        }
    }

    /// Sets the name of the view, which also begins the names of the tables. The default is the type's name in snake
    /// case. Another name starts a new copy. The old tables then only lose the rows of removed objects.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Gives a column the type `timestamptz`. Its field holds an RFC 3339 text, or milliseconds since 1970.
    ///
    /// `column` is the stored name of a field, or `field.entry_key` or `field.value` for a collection.
    #[must_use]
    pub fn timestamptz(mut self, column: impl Into<String>) -> Self {
        self.types.insert(column.into(), PostgresType::Timestamp);
        self
    }

    /// Like [`Postgres::timestamptz`], for the type `date`.
    #[must_use]
    pub fn date(mut self, column: impl Into<String>) -> Self {
        self.types.insert(column.into(), PostgresType::Date);
        self
    }

    fn connection_string(&self) -> Result<String, ProjectionMistake> {
        match &self.source {
            ConnectionSource::Text(text) => Ok(text.expose().to_owned()),
            ConnectionSource::Variable(name) if name.expose().contains([':', '=']) => {
                Err(ProjectionMistake::NotAVariable)
            }
            ConnectionSource::Variable(name) => {
                std::env::var(name.expose()).map_err(|_| ProjectionMistake::MissingVariable(name.expose().to_owned()))
            }
        }
    }
}

/// The projections that a program declares.
#[derive(Default)]
pub struct PostgresProjections(Vec<DeclaredProjection>);

struct DeclaredProjection {
    service: String,
    target: Postgres,
    needs_code: bool,
}

/// A database that one or more projections share.
struct SharedDatabase {
    pool: Arc<PostgresPool>,
    relations: BTreeSet<SqlName>,
}

impl PostgresProjections {
    pub fn add(&mut self, service: &str, target: Postgres) {
        self.0.push(DeclaredProjection { service: service.to_owned(), target, needs_code: true });
    }

    /// Returns the columns that a projection of each type would fill, because settings can project any type. It needs
    /// no connection string.
    #[must_use]
    pub fn into_columns(self, registry: &Registry) -> BTreeMap<String, SinkColumns> {
        let mut columns = BTreeMap::new();
        for code in registry.bound().filter(|code| code.descriptor().kind.is_keyed()) {
            let service = &code.descriptor().name;
            let declared = self.0.iter().find(|declared| registry.stored_name(&declared.service) == service);
            let name = declared.and_then(|declared| declared.target.name.as_deref());
            let types = declared.map(|declared| declared.target.types.clone()).unwrap_or_default();
            // An invalid projection fills no column.
            let filled = ProjectionLayout::filled_columns(name, &**code, &types).unwrap_or_default();
            columns.insert(service.clone(), filled);
        }
        columns
    }

    /// Adds the projections of the settings, and checks all of them without connecting.
    ///
    /// # Errors
    /// [`InvalidProjection`].
    pub fn build(mut self, config: &PostgresConfig, registry: &Registry) -> Result<Vec<Projection>, InvalidProjection> {
        self.0.extend(config.services.iter().map(|service| DeclaredProjection {
            service: registry.stored_name(service).to_owned(),
            target: Postgres::new(config.url.expose()),
            needs_code: false,
        }));
        let mut databases = BTreeMap::new();
        let mut projections: Vec<Projection> = Vec::new();
        for declared in self.0 {
            let invalid = |cause| InvalidProjection { service: declared.service.clone(), cause };
            if projections.iter().any(|earlier| earlier.service == declared.service) {
                return Err(invalid(ProjectionMistake::Repeated));
            }
            let code = registry.get(&declared.service);
            let sink = declared.sink(&config.schema, code, &mut databases).map_err(invalid)?;
            projections.push(Projection { service: declared.service, sink: Arc::new(sink) });
        }
        Ok(projections)
    }
}

impl DeclaredProjection {
    /// `databases` holds those of the earlier projections, by connection string.
    fn sink(
        &self,
        schema: &str,
        code: Option<Arc<dyn Executable>>,
        databases: &mut BTreeMap<String, SharedDatabase>,
    ) -> Result<PostgresSink, ProjectionMistake> {
        match &code {
            None if self.needs_code => return Err(ProjectionMistake::Unbound),
            Some(code) if !code.descriptor().kind.is_keyed() => return Err(ProjectionMistake::Stateless),
            _ => {}
        }
        let connection = self.target.connection_string()?;
        let endpoint = PostgresEndpoint::parse(&connection)?;
        endpoint.tls.connector()?;
        let database = databases.entry(connection).or_insert_with(|| SharedDatabase {
            pool: Arc::new(PostgresPool::new(endpoint)),
            relations: SHARED_TABLES.iter().map(|table| SqlName::new(table.name)).collect(),
        });
        let layout = ProjectionLayout::new(
            schema,
            &self.service,
            self.target.name.as_deref(),
            code.as_deref(),
            &self.target.types,
        )?;
        if let Some(taken) = layout.relations().find(|name| !database.relations.insert((*name).clone())) {
            return Err(ProjectionMistake::RelationCollision(taken.unquoted().to_owned()));
        }
        Ok(PostgresSink::new(Arc::clone(&database.pool), layout, code.and_then(conversion_of)))
    }
}
