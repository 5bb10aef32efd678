IDB ?= ../../bin/idb
override IDB := $(abspath $(IDB))
export IDB
# A copy of this directory with a link to another target directory must not replace the original's build.
CARGO = cargo --locked $(shell test -L target && echo --config profile.dev.package.impossibledb.codegen-units=7)

.PHONY: setup check test adapter package install-test bench

setup:
	@$(CARGO) fetch --quiet

check: setup
	cargo fmt --check
	$(CARGO) clippy --quiet --all-targets -- -D warnings
	$(MAKE) --no-print-directory -C ../plugin check-rust

test: setup
	$(CARGO) test --quiet

adapter: setup
	@$(CARGO) run --quiet --example adapter

package: setup
	$(CARGO) package --quiet --allow-dirty --no-verify
	mkdir -p ../../dist && cp target/package/impossibledb-*.crate ../../dist

install-test: package
	$(CARGO) test --quiet --test node -- --ignored installs

bench: setup
	go build -o target/clientrate ../../scripts/clientrate
	PEER=$(CURDIR)/target/clientrate $(CARGO) bench --quiet --bench compare
