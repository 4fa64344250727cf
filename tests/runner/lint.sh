# Sourced by tests/run: the linters for everything but Rust code.
# shellcheck shell=bash

linters=${FERROLB_CACHE:-$HOME/.cache/ferrolb}/linters

# Prints the files of one language that have to pass the linters, including those that are not committed yet.
scripts() { # EXTENSION INTERPRETER-PATTERN
  local file
  git ls-files --cached --others --exclude-standard | grep -vxFf tests/lint-exempt | while read -r file; do
    case ${file##*/} in
    *."$1") echo "$file" ;;
    *.*) ;;
    *) if [[ -f $file ]] && head -n 1 "$file" | grep -qaE "^#!.*[/ ]($2)\b"; then echo "$file"; fi ;;
    esac
  done
}

# FerroLB's owner has chosen these crates, so the product must depend on each of them directly.
has_required_crates() {
  local crate dependencies status=0
  dependencies=$(cargo tree --workspace --locked --edges normal --depth 1 --prefix none --no-dedupe)
  for crate in kube serde_yaml notify tokio pnet_packet tokio-util humantime; do
    grep -q "^$crate v" <<<"$dependencies" || { echo "$crate is not a normal dependency of any crate" && status=1; }
  done
  return "$status"
}

# What runs in pods must not depend on the operator's commands.
components_import_no_commands() {
  ! git grep --untracked -nE '\b(cli|commands)::' -- src ':!src/cli*' ':!src/commands*' ':!src/main.rs'
}

lint_dependencies() {
  step "imports of controller and speaker" components_import_no_commands
  step "required crates" has_required_crates
  local name="licenses and sources of dependencies" folder=$linters/cargo-deny-0.19.0
  if ! command -v cargo-deny >/dev/null && [[ ! -x $folder/bin/cargo-deny ]]; then
    command -v micromamba >/dev/null || { skip "$name" "neither cargo-deny nor micromamba is installed" && return; }
    step "cargo-deny" micromamba create --quiet --yes --prefix "$folder" --override-channels --channel conda-forge cargo-deny=0.19.0 || return
  fi
  PATH=$PATH:$folder/bin step "$name" cargo deny --locked check bans licenses sources
}

lint_manual() {
  local binary=${CARGO_TARGET_DIR:-target}/debug/ferrolb
  # This builds the binary with the features that the tests use, so nothing is compiled twice.
  build_tests || return
  step "manual: generated pages" docs/tools/generate.py --check "$binary"
  step "manual: configurations" docs/tools/check_examples.py "$binary"
}

lint_workflows() {
  local version=1.7.12
  local program=$linters/actionlint-$version/actionlint
  # actionlint passes the scripts in the workflows to shellcheck, if it is installed.
  install shellcheck
  if [[ -x $program ]] || GOBIN=${program%/*} go install "github.com/rhysd/actionlint/cmd/actionlint@v$version"; then
    step "workflows" "$program"
  else
    skip "workflows" "actionlint cannot be built; it needs Go 1.25 or later"
  fi
}

lint_shell() {
  local files
  mapfile -t files < <(scripts sh 'bash|sh')
  if install shellcheck; then
    step "shell scripts" shellcheck --external-sources "${files[@]}"
  else
    skip "shell scripts" "shellcheck cannot be installed"
  fi
}

lint_python() {
  local files sources tools=$linters/ruff-0.15.9-mypy-1.20.0
  mapfile -t files < <(scripts py 'python3?')
  ((${#files[@]})) || return 0
  if [[ ! -x $tools/bin/mypy ]] && ! { install python3-venv && python3 -m venv "$tools" && "$tools/bin/pip" install --quiet ruff==0.15.9 mypy==1.20.0; }; then
    skip "Python" "ruff and mypy cannot be installed"
    return
  fi
  step "Python: lints" "$tools/bin/ruff" check --no-cache "${files[@]}"
  mapfile -t sources < <(printf '%s\n' "${files[@]}" | grep -vE '(^|/)(tests/|test_[^/]*$)')
  ((${#sources[@]})) || return 0
  # New scripts import bench/apiserver.py, which is in tests/lint-exempt.
  step "Python: types" "$tools/bin/mypy" --strict --follow-imports=silent --untyped-calls-exclude=apiserver --scripts-are-modules --cache-dir=/dev/null "${sources[@]}"
}
