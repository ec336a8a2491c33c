# The steps that check the sources without running them.

# Runs a command if a program that it needs is there. Usage: needs PROGRAM WHAT_IS_CHECKED COMMAND...
needs() {
    command -v "$1" >/dev/null || { echo "SKIPPED $2: ${1##*/} is missing"; return 0; }
    "${@:3}"
}

# The messages between nodes import those of the book.
peer_modules='"version":"v2","modules":[{"path":"src/router/peer/proto"},{"path":"src/campaign/proto"}]'

lint_protos() (
    buf=$(realpath "$tools/bin/buf")
    (cd src/api/proto && "$buf" lint --config '{"version":"v2","lint":{"use":["STANDARD","COMMENTS"]}}') &&
        for dir in src/campaign/proto src/base/access/proto src/base/records/proto cluster/src/proto; do
            (cd "$dir" && "$buf" lint --config '{"version":"v2","lint":{"use":["STANDARD"]}}') || return 1
        done &&
        "$buf" lint src/router/peer/proto --config "{$peer_modules,\"lint\":{\"use\":[\"STANDARD\"]}}"
)

# No message or field of the latest release may disappear or change its meaning, apart from the API's intended breaks in
# .ci/released/breaks.txt. .ci/released/level-N holds the images of the .proto files of feature level N.
# deploy/releasing.md says how to add a level. Buf takes a renamed message for another type, so an internal message that is
# renamed gets its new name in the images too. Its fields are then still compared.
unbroken_protos() (
    buf=$(realpath "$tools/bin/buf")
    released=$(realpath "$(ls -d .ci/released/level-* | sort -V | tail -1)")
    root=$PWD
    unbroken() {
        cd "$root/$1" && "$buf" breaking --config "{\"version\":\"v2\",\"breaking\":{\"use\":[\"$2\"]}}" \
            --against "$released/$3.binpb"
    }
    # Users generate code from the API, so its names must stay too. For the others, only the encoding must stay.
    diff <(grep -v '^#\|^$' .ci/released/breaks.txt | sort) <(unbroken src/api/proto FILE api 2>&1 | cut -d: -f4- | sort) || return 1
    unbroken src/campaign/proto WIRE book && unbroken cluster/src/proto WIRE cluster || return 1
    unbroken src/base/access/proto WIRE access && unbroken src/base/records/proto WIRE node && cd "$root" &&
        "$buf" breaking src/router/peer/proto --config "{$peer_modules,\"breaking\":{\"use\":[\"WIRE\"]}}" --against "$released/peer.binpb"
)

# The Python client is checked as it is installed, with the code that its build generates.
lint_python() (
    bin=$(realpath "$tools/bin")
    installed=$target/python-client
    sources=(--no-cache --config src/client/python/pyproject.toml src/client/python tests/python tests/feed
        tests/console tests/containers tests/released_clients tests/bench/*.py)
    "$bin/ruff" check "${sources[@]}" && "$bin/ruff" format --check "${sources[@]}" && rm -rf "$installed" &&
        "$bin/pip" install --quiet --disable-pip-version-check --no-deps --target "$installed" src/client/python &&
        cd "$installed" && "$bin/mypy" --strict --follow-imports=silent andante/*.py
)

step_format() { cargo fmt --all --check; }
step_features() { tests/features/check; }
step_protos() { needs "$tools/bin/buf" "the style of the .proto files" lint_protos; }
step_released() { needs "$tools/bin/buf" "the compatibility of the .proto files" unbroken_protos; }
step_python() { needs "$tools/bin/mypy" "the style and types of the Python code" lint_python; }
step_deploy() { needs "$tools/bin/pip" "the files in deploy/" deploy/check; }
step_workflows() { needs actionlint "the hosted workflows" actionlint .github/workflows/*.yml; }

step_deny() {
    needs "$tools/bin/cargo-deny" "the licences and sources of the dependencies" \
        "$tools/bin/cargo-deny" --config .cargo/deny.toml --locked check bans licenses sources
}
