# Make splits paths at spaces, and rm would then get a directory outside the repository.
ifneq ($(words $(CURDIR)),1)
$(error the path of the repository must not contain spaces)
endif

IDB ?= ../../bin/idb
override IDB := $(abspath $(IDB))
REGISTRY := $(abspath ../../dist/plugins)
EXAMPLES = $(wildcard examples/*)
TARGET = wasm32-unknown-unknown

.PHONY: check-rust check-assemblyscript rust-target templates examples registry probes

# The SDKs' check targets run these two.
check-rust:
	cargo fmt --all --check
	rustfmt --check --edition 2024 templates/rust/src/lib.rs
	cargo --locked clippy --quiet --workspace -- -D warnings

check-assemblyscript: examples/counter/node_modules/.package-lock.json
	../typescript/node_modules/.bin/biome ci --colors=off --error-on-warnings
	cd examples/counter && npm run --silent build -- --noEmit --optimizeLevel 0

examples/counter/node_modules/.package-lock.json: examples/counter/package-lock.json
	cd examples/counter && npm ci --ignore-scripts --no-audit --no-fund >&2

rust-target:
	@test -d "$$(rustc --print target-libdir --target $(TARGET))" || rustup target add $(TARGET) || \
		{ echo "Rust's target $(TARGET) is missing. Add it with rustup, or install rust and rust-std-$(TARGET) from conda-forge." >&2; exit 1; }

templates: rust-target
	@set -e; dir=$$(mktemp -d); trap 'rm -rf "$$dir"' EXIT; \
	for lang in go rust assemblyscript; do $(IDB) plugin new "$$dir/$$lang" --lang $$lang; $(IDB) plugin test "$$dir/$$lang"; done

examples: rust-target
	@set -e; for dir in $(EXAMPLES); do echo "== $$dir"; $(IDB) plugin test $$dir; done

# The registry is made anew, with a new key: a published version cannot change, and a build can.
registry: examples
	rm -rf $(REGISTRY) $(REGISTRY).key $(REGISTRY).pub
	mkdir -p $(dir $(REGISTRY))
	$(IDB) registry keygen $(REGISTRY)
	$(IDB) registry init $(REGISTRY) --key $(REGISTRY).key
	$(IDB) registry publisher add $(REGISTRY) examples $(REGISTRY).pub --key $(REGISTRY).key
	@set -e; for dir in $(EXAMPLES); do $(IDB) plugin publish $$dir $(REGISTRY) --key $(REGISTRY).key; done
	$(IDB) registry build $(REGISTRY) --key $(REGISTRY).key
	@echo "To use it: idb registry add examples $(REGISTRY) --public-key $(REGISTRY).pub"

probes: rust-target
	$(IDB) plugin build examples/normalize
	$(IDB) plugin build testdata/probe
