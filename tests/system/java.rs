//! The Java client against real nodes with TLS. It is built with Debian's packages, and warnings count as errors.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::LazyLock,
};

use andante_testkit::skip::or_skip;

use crate::{
    clients::Nodes,
    common::{desk::Desk, files, repository, succeed},
};

/// The libraries in `/usr/share/java` that gRPC and the generated code need.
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
/// All warnings, except those about the class files of libraries.
const STRICT: [&str; 2] = ["-Xlint:all,-classfile,-path", "-Werror"];
/// Flags that save processor time in a Java program that runs for only a few seconds.
const SHORT_LIVED: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// A folder of compiled classes, and the class path that runs them.
pub(crate) struct Classes {
    folder: PathBuf,
    path: String,
}

impl Classes {
    /// Compiles the generated code, the client and the test programs, once for all tests of this run.
    ///
    /// # Errors
    /// What the machine lacks.
    pub(crate) fn build() -> Result<&'static Self, String> {
        static BUILT: LazyLock<Result<Classes, String>> = LazyLock::new(Classes::build_anew);
        BUILT.as_ref().map_err(Clone::clone)
    }

    fn build_anew() -> Result<Self, String> {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("java");
        if folder.exists() {
            fs::remove_dir_all(&folder).expect("the classes of an earlier run can be removed");
        }
        let generated = folder.join("generated");
        fs::create_dir_all(&generated).expect("a folder");
        let mut path = vec![folder.clone()];
        path.extend(LIBRARIES.map(|name| PathBuf::from(format!("/usr/share/java/{name}.jar"))));
        if let Some(missing) = path.iter().find(|library| !library.exists()) {
            return Err(format!("{} is missing: see .ci/install.sh", missing.display()));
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
        javac.args(SHORT_LIVED.map(|flag| format!("-J{flag}")));
        javac.args(["--release", "17", "-encoding", "UTF-8", "-proc:none", "-classpath", &self.path]).args(lints);
        succeed(javac.arg("-d").arg(&self.folder).args(sources))
    }

    pub(crate) fn program(&self, class: &str) -> Command {
        let mut java = Command::new("java");
        java.args(SHORT_LIVED).arg(format!("-Djava.library.path={}", self.folder.display()));
        java.args(["-classpath", &self.path, class]);
        java
    }
}

#[test]
fn no_call_from_java_fails_while_a_node_dies_and_comes_back() {
    let classes = or_skip("no_call_from_java_fails_while_a_node_dies_and_comes_back", Classes::build());
    let Some(classes) = classes else { return };
    let points = repository("src/client/tests/hold_outs.tsv");
    assert_eq!(succeed(&mut classes.program("Retries")).as_deref(), Ok("passed"));
    assert_eq!(succeed(&mut classes.program("BuiltSlates")).as_deref(), Ok("passed"));
    assert_eq!(succeed(&mut classes.program("Batches")).as_deref(), Ok("passed"));
    assert_eq!(succeed(classes.program("Placements").arg(points)).as_deref(), Ok("passed"));

    let released = repository("tests/released_clients/Version08.java");
    classes.compile(&STRICT, &[released]).expect("a program for the released client compiles");
    let desk = Desk::for_released_clients();
    assert_eq!(succeed(classes.program("Version08").args(desk.0.addresses())).as_deref(), Ok("passed"));
    drop(desk);

    let mut nodes = Nodes::start();
    let example = classes.folder.join("Example.java");
    // On a busy machine, a virtual machine that has just started needs more than the default deadline to connect.
    let patient = nodes.example("java").replace("HoldOut.NONE)", "HoldOut.NONE, Duration.ofMinutes(1))");
    fs::write(&example, patient).expect("writes");
    classes.compile(&STRICT, &[example]).expect("the manual's example compiles");
    nodes.run_until_it_prints(&mut classes.program("Example"));
    nodes.fail_over(&mut classes.program("Load"));
}
