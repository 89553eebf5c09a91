#!/usr/bin/env bash
# Installs Apache Kafka from Maven Central, for the tests and the benchmark. Needs Java 25 and Maven 3.10.
set -euo pipefail
cd "$(dirname "$0")/../../tests/e2e/services/kafka"

# Maven keeps the libraries of earlier versions, which would shadow the current ones.
rm -rf target
mvn --batch-mode --quiet --strict-checksums org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
