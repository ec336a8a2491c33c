//! The Java client against real nodes with TLS, built with Debian's packages; the compiler's warnings are errors.
//!
//! Without a JDK or these packages it is skipped with a note; with `CI=true` that is a failure.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::clients::{Nodes, files, or_skip, repository, succeed};

/// What gRPC and the generated code need, in Debian's folder for Java.
const LIBRARIES: [&str; 25] = [
    "error-prone-annotations",
    "geronimo-annotation-1.3-spec",
    "grpc-api",
    "grpc-context",
    "grpc-core",
    "grpc-netty",
    "grpc-protobuf",
    "grpc-protobuf-lite",
    "grpc-stub",
    "guava",
    "jctools-core",
    "jsr305",
    "netty-buffer",
    "netty-codec",
    "netty-codec-http",
    "netty-codec-http2",
    "netty-codec-socks",
    "netty-common",
    "netty-handler",
    "netty-handler-proxy",
    "netty-resolver",
    "netty-tcnative",
    "netty-transport",
    "perfmark-api",
    "protobuf",
];
/// Nothing about the class files of libraries.
const STRICT: [&str; 2] = ["-Xlint:all,-classfile,-path", "-Werror"];

/// Compiled classes, and what they need.
struct Classes {
    folder: PathBuf,
    path: String,
}

impl Classes {
    /// The generated code, the client and its load; or what is missing.
    fn build() -> Result<Self, String> {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("java");
        // Of an earlier run, if there was one.
        let _ = fs::remove_dir_all(&folder);
        let generated = folder.join("generated");
        fs::create_dir_all(&generated).expect("a folder");
        let mut path = vec![folder.clone()];
        path.extend(LIBRARIES.map(|name| PathBuf::from(format!("/usr/share/java/{name}.jar"))));
        if let Some(missing) = path.iter().find(|library| !library.exists()) {
            return Err(format!("{} is missing: see have_packages in .ci/run", missing.display()));
        }
        // Debian's netty knows HTTP/2 over TLS only with OpenSSL, and looks for this library by another name.
        let native = format!("/usr/lib/{}-linux-gnu/jni/libnetty-tcnative.so", std::env::consts::ARCH);
        fs::copy(&native, folder.join("libnetty_tcnative.so")).map_err(|e| format!("{native}: {e}"))?;
        let path: Vec<String> = path.iter().map(|library| library.display().to_string()).collect();
        let classes = Self { folder, path: path.join(":") };

        let protos = repository("src/api/proto");
        let mut protoc = Command::new("protoc");
        protoc.arg("--plugin=protoc-gen-grpc-java=/usr/bin/grpc_java_plugin");
        protoc.arg(format!("--proto_path={}", protos.display()));
        protoc.arg(format!("--java_out={}", generated.display()));
        protoc.arg(format!("--grpc-java_out={}", generated.display()));
        succeed(protoc.args(files(&protos.join("andante/v1"))))?;
        classes.compile(&["-nowarn"], &files(&generated.join("andante/v1")))?;
        let ours = ["src/client/java/src/main/java/andante/client", "tests/java"];
        let sources: Vec<PathBuf> = ours.iter().flat_map(|folder| files(&repository(folder))).collect();
        classes.compile(&STRICT, &sources).unwrap_or_else(|problems| panic!("{problems}"));
        Ok(classes)
    }

    fn compile(&self, lints: &[&str], sources: &[PathBuf]) -> Result<String, String> {
        let mut javac = Command::new("javac");
        javac.args(["--release", "17", "-encoding", "UTF-8", "-proc:none", "-classpath", &self.path]).args(lints);
        succeed(javac.arg("-d").arg(&self.folder).args(sources))
    }

    fn program(&self, class: &str) -> Command {
        let mut java = Command::new("java");
        java.arg(format!("-Djava.library.path={}", self.folder.display()));
        java.args(["-classpath", &self.path, class]);
        java
    }
}

#[test]
fn no_call_from_java_fails_while_a_node_dies_and_comes_back() {
    let classes = or_skip("no_call_from_java_fails_while_a_node_dies_and_comes_back", Classes::build());
    let Some(classes) = classes else { return };
    assert_eq!(succeed(&mut classes.program("Retries")).as_deref(), Ok("passed"));

    let mut nodes = Nodes::start();
    let example = classes.folder.join("Example.java");
    fs::write(&example, nodes.example("java")).expect("writes");
    classes.compile(&STRICT, &[example]).expect("the manual's example compiles");
    nodes.run_until_it_speaks(&mut classes.program("Example"));
    nodes.fail_over(&mut classes.program("Load"));
}
