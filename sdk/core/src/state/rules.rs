//! The rules for stored fields at each feature level.

use abide_model::level;

/// The rules for stored fields that all nodes of the cluster follow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StateRules {
    /// The rules of an attempt that no node has configured. A rename or migration replaces the whole state, as programs
    /// that call `Attempt::start` expect.
    #[default]
    Standalone,
    /// Some nodes may not know the record of renames, so none is created.
    BeforeLevel13,
    /// Renames are recorded.
    Level13,
}

/// Extends [`StateRules`], which released programs match exhaustively.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum StateLevel {
    /// See [`StateRules::Standalone`].
    #[default]
    Standalone,
    /// See [`StateRules::BeforeLevel13`].
    BeforeLevel13,
    /// See [`StateRules::Level13`].
    Level13,
    /// Objects record their readers, and flows store defaults.
    Level14,
}

impl StateLevel {
    /// Returns the rules of a cluster at this feature level.
    #[must_use]
    pub fn of(features: u32) -> Self {
        if features >= level::STATE_READERS.into() {
            Self::Level14
        } else if features >= level::CODE_MARKS.into() {
            Self::Level13
        } else {
            Self::BeforeLevel13
        }
    }

    /// Returns whether a build without level 14 may take a flow over.
    pub(crate) fn is_before_level_14(self) -> bool {
        matches!(self, Self::BeforeLevel13 | Self::Level13)
    }
}

impl From<StateRules> for StateLevel {
    fn from(rules: StateRules) -> Self {
        match rules {
            StateRules::Standalone => Self::Standalone,
            StateRules::BeforeLevel13 => Self::BeforeLevel13,
            StateRules::Level13 => Self::Level13,
        }
    }
}
