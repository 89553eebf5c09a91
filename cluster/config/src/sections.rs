//! Top-level settings and sections that are not fields of [`Config`].
//!
//! `Config` cannot gain fields, because released programs destructure it. It holds these sections inside
//! [`ClusterConfig`], which is not exhaustive. Files, flags and variables still have them at the top level.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    Admin, Auth, ClusterConfig, Config, Deployments, Drivers, Handlers, Ingress, LambdaConfig, Limits, Log, Peer,
    PostgresConfig, Processors, Retention, Retry, Snapshot, Sql, Storage, Tracing, Upgrade,
};

/// Records a fault for the key, with the message, unless the condition holds.
pub(super) type Check<'a> = &'a mut dyn FnMut(bool, &'static str, &str);

macro_rules! sections {
    (fields { $($field:ident: $Field:ty,)* } added { $($name:ident, $name_mut:ident: $Section:ty,)* }) => {
        #[derive(Clone, Debug, Default, PartialEq, JsonSchema)]
        pub struct Sections {
            $($name: $Section,)*
        }

        impl Sections {
            pub(super) const NAMES: &[&str] = &[$(stringify!($name),)*];

            pub(super) fn check(&self, check: Check<'_>) {
                $(self.$name.check(check);)*
            }
        }

        impl Config {
            $(
                #[doc = concat!("Returns the settings under `", stringify!($name), "`.")]
                #[must_use]
                pub fn $name(&self) -> &$Section {
                    &self.cluster.sections.$name
                }

                #[doc = concat!("Returns the settings under `", stringify!($name), "` for changing.")]
                pub fn $name_mut(&mut self) -> &mut $Section {
                    &mut self.cluster.sections.$name
                }
            )*
        }

        /// The serialized form of [`Config`].
        #[derive(Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub(super) struct ConfigFile {
            $($field: $Field,)*
            $($name: $Section,)*
        }

        impl From<Config> for ConfigFile {
            fn from(mut config: Config) -> Self {
                let Sections { $($name,)* } = std::mem::take(&mut config.cluster.sections);
                Self { $($field: config.$field,)* $($name,)* }
            }
        }

        impl From<ConfigFile> for Config {
            fn from(mut file: ConfigFile) -> Self {
                file.cluster.sections = Sections { $($name: file.$name,)* };
                Self { $($field: file.$field,)* ignored: Vec::new() }
            }
        }
    };
}

sections! {
    fields {
        data: PathBuf,
        partitions: u32,
        ingress: Ingress,
        admin: Admin,
        peer: Peer,
        cluster: ClusterConfig,
        snapshot: Snapshot,
        limits: Limits,
        handlers: Handlers,
        storage: Storage,
        retention: Retention,
        retry: Retry,
        deployments: Deployments,
    }
    added {
        drivers, drivers_mut: Drivers,
        processors, processors_mut: Processors,
        auth, auth_mut: Auth,
        log, log_mut: Log,
        tracing, tracing_mut: Tracing,
        sql, sql_mut: Sql,
        postgres, postgres_mut: PostgresConfig,
        lambda, lambda_mut: LambdaConfig,
        upgrade, upgrade_mut: Upgrade,
    }
}

impl Default for ConfigFile {
    fn default() -> Self {
        Config::default().into()
    }
}
