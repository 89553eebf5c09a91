//! Generates the messages of `raft-proto` without `protoc`.
//!
//! The published `protobuf-build` runs `protoc`, which it bundles only for some platforms. This crate replaces it through
//! `[patch.crates-io]`, and gives the same code generator a parser in Rust. It has only the methods that `raft-proto` calls.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// The inputs of a build script. Its methods panic on errors, which fails the build.
#[derive(Debug, Default)]
pub struct Builder {
    schemas: Vec<PathBuf>,
    import_folders: Vec<PathBuf>,
}

impl Builder {
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds the `.proto` files in `folder`.
    pub fn search_dir_for_protos(&mut self, folder: &str) -> &mut Self {
        for entry in fs::read_dir(folder).expect("the package has a folder of schemas") {
            let path = entry.expect("the folder of schemas is readable").path();
            if path.extension().is_some_and(|extension| extension == "proto") {
                self.schemas.push(path);
            }
        }
        self.schemas.sort();
        self
    }

    /// Adds folders that contain schemas or their imports.
    pub fn includes(&mut self, folders: &[impl AsRef<Path>]) -> &mut Self {
        self.import_folders.extend(folders.iter().map(|folder| folder.as_ref().to_owned()));
        self
    }

    /// Does nothing, because the parser already contains Google's schemas and `rustproto.proto`.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes one module per schema to `$OUT_DIR/protos`, with a `mod.rs` that declares them.
    pub fn generate(&self) {
        let output = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo runs the build script")).join("protos");
        fs::create_dir_all(&output).expect("the build folder is writable");
        protobuf_codegen_pure::Codegen::new()
            .inputs(&self.schemas)
            .includes(&self.import_folders)
            .customize(protobuf_codegen_pure::Customize { gen_mod_rs: Some(true), ..Default::default() })
            .out_dir(output)
            .run()
            .expect("the schemas are valid");
    }
}
