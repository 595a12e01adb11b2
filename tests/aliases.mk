# The names under which earlier releases ran the long tests. Each one runs at least its former tests.
# `gate`, `platforms` and `search` have replaced them.
old = $(addprefix test-release-,$1)
LONG_TESTS = $(BIN)/python -m pytest -m release --durations 10 --ignore=tests/trials
OLD_MARKED := $(call old,containers incidents upgrades images sites kubernetes machines packages desktops \
	python-hosts nodes simulations progress backups libraries)
OLD_CLIENTS := $(call old,typescript mobile phones languages clients)
OLD_TRIALS := $(call old,scale operations)
OLD_BUGS := $(call old,bugs-1 bugs-2)
OLD_FUZZ := $(call old,fuzz-replicated fuzz-python fuzz-rust)
.PHONY: test-release test-marked test-trials test-release-soak $(OLD_MARKED) $(OLD_CLIENTS) $(OLD_TRIALS) $(OLD_BUGS) $(OLD_FUZZ)

# These look for long tests in the paths that their names suggest. The paths overlap, and need not cover every test.
test-release-containers: WHERE = tests/deploy/test_compose.py tests/chaos/test_driver_docker.py
test-release-incidents test-release-kubernetes: WHERE = tests/deploy/test_$*.py
test-release-upgrades: WHERE = tests/deploy/test_compose_release.py
test-release-images: WHERE = tests/deploy/test_engines.py
test-release-sites: WHERE = tests/deploy/test_site.py
test-release-packages: WHERE = tests/deploy/test_release.py
test-release-desktops: WHERE = tests/deploy/test_client_package.py
test-release-machines: WHERE = tests/deploy
test-release-python-hosts: WHERE = tests/system/test_python_hosts.py
test-release-nodes: WHERE = tests/system tests/console
test-release-simulations: WHERE = tests/chaos tests/conformance
test-release-progress: WHERE = tests/chaos tests/system -k "progress or overload"
test-release-backups: WHERE = tests/backup
test-release-libraries: WHERE = tests $(addprefix --ignore=tests/,deploy system console chaos conformance backup)

$(OLD_MARKED): test-release-%: setup-release
	$(LONG_TESTS) $(WHERE) $(ARGS)

$(OLD_CLIENTS): setup-release test-clients-release
$(OLD_TRIALS): setup-release test-trials
$(OLD_BUGS): setup-release bug-bank
$(OLD_FUZZ): setup-release fuzz
test-release-soak: setup-release soak

test-release: setup-release
	@$(MAKE) --no-print-directory --keep-going --jobs 1 test-marked test-clients-release test-trials bug-bank soak fuzz

test-marked: setup-test
	$(LONG_TESTS) $(ARGS)

test-trials: setup-test
	$(BIN)/python -m pytest $(patsubst %,tests/trials/%_trial.py,move killed_move scale scale_model tenants several_vaults stolen_token life)
	$(BIN)/python tests/trials/mixed_vault_trial.py
