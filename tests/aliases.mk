# The names under which earlier releases ran the long tests. Each one runs at least its former tests.
# `gate`, `platforms` and `search` have replaced them.
old = $(addprefix test-release-,$1)
OLD_MARKED := $(call old,containers incidents upgrades images sites kubernetes machines packages desktops \
	python-hosts nodes simulations progress backups libraries)
OLD_CLIENTS := $(call old,typescript mobile phones languages clients)
OLD_TRIALS := $(call old,scale operations)
OLD_BUGS := $(call old,bugs-1 bugs-2)
OLD_FUZZ := $(call old,fuzz-replicated fuzz-python fuzz-rust)
.PHONY: test-release test-marked test-trials test-release-soak $(OLD_MARKED) $(OLD_CLIENTS) $(OLD_TRIALS) $(OLD_BUGS) $(OLD_FUZZ)

$(OLD_MARKED): setup-release test-marked
$(OLD_CLIENTS): setup-release test-clients-release
$(OLD_TRIALS): setup-release test-trials
$(OLD_BUGS): setup-release bug-bank
$(OLD_FUZZ): setup-release fuzz
test-release-soak: setup-release soak

test-release: setup-release
	@$(MAKE) --no-print-directory --keep-going --jobs 1 test-marked test-clients-release test-trials bug-bank soak fuzz

test-marked: setup-test
	$(BIN)/python -m pytest -m release --durations 10 --ignore=tests/trials $(ARGS)

test-trials: setup-test
	$(BIN)/python -m pytest $(patsubst %,tests/trials/%_trial.py,move killed_move scale scale_model tenants several_vaults stolen_token life)
	$(BIN)/python tests/trials/mixed_vault_trial.py
