//! An empty program. `ops/ci/previous-release.sh` reads the paths of the built dependencies from its compiler command.
