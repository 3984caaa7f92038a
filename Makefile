.PHONY: quick check test bench compare compare-churn gen demo long fuzz release

check: ; @.ci/run format vet staticcheck generated test
# Checks only the packages that differ from main, and their direct importers.
quick: ; @.ci/quick
test: ; go test ./...
bench: ; go test -run '^$$' -bench . -benchmem ./...
# Compares with go-libp2p-kad-dht: make compare HOSTS='100 250' SEED='1 2 3'
# ONLY=tapestry or ONLY=kad-dht measures one system.
compare:
	@cd bench && for hosts in $(or $(HOSTS),100); do for seed in $(or $(SEED),1); do \
		go test -run '^TestCompare$$/$(ONLY)' -count 1 -timeout 0 -args -hosts $$hosts -seed $$seed || exit; \
	done; done
	@$(MAKE) --no-print-directory compare-churn
# The part of compare with churn and slow links.
compare-churn:
	@cd bench && for seed in $(or $(SEED),1); do for flags in '' '-hosts 64 -churn.session 10m -churn.warmup 4m -churn.for 4m30s -kad.upkeep 0' \
		'-churn.kbit 256' '-churn.kbit 256 -churn.queue 1s' '-churn.kbit 256 -churn.session 0 -churn.warmup 1m -churn.for 1m -kad.upkeep 0'; do \
		go test -run '^TestChurn$$/$(ONLY)' -count 1 -timeout 0 -args -hosts 32 -churn.for 8m30s -seed $$seed $$flags || exit; \
	done; done
gen: ; go generate ./...
demo: ; go run ./cmd/tapestry demo
# Builds binaries, packages and checksums in dist.
release: ; cd deploy/release && go run .
long: ; @.ci/long
fuzz: ; @.ci/long fuzz
