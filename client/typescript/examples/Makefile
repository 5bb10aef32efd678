# The task boards. In the root, bin/idb is built and `test` is run by `make test-all PARTS=board`.
export PATH := $(abspath ../../../bin):$(PATH)
APPS = next-board react-router-board browser-board
NPM_CI = npm ci --ignore-scripts --no-audit --no-fund

.PHONY: $(APPS) sdk test

$(APPS): sdk
	cd $@ && $(NPM_CI) && npm run dev

sdk:
	$(MAKE) -C .. build

# Each build also checks the types. The test drives Chromium with the dashboard's tools.
test: sdk
	cd .. && npx biome ci --error-on-warnings examples
	for app in $(APPS); do (cd $$app && $(NPM_CI) && npm run build) || exit 1; done
	cd ../../../cmd/internal/dashboard/web && $(NPM_CI)
	node --test --test-concurrency 1 boards.test.js browser-board.test.js
