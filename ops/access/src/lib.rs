//! Access control: verifies tokens and JWTs.
