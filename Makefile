.PHONY: check test bench compare gen demo long fuzz release

check: ; @.ci/run format vet staticcheck generated test
test: ; go test ./...
bench: ; go test -run '^$$' -bench . -benchmem ./...
# Beside go-libp2p-kad-dht: make compare HOSTS='100 250' SEED='1 2 3'. With ONLY=tapestry or ONLY=kad-dht, one column
compare:
	@cd bench && for hosts in $(or $(HOSTS),100); do for seed in $(or $(SEED),1); do \
		go test -run '^TestCompare$$/$(ONLY)' -count 1 -timeout 0 -args -hosts $$hosts -seed $$seed || exit; \
	done; done
gen: ; go generate ./...
demo: ; go run ./cmd/tapestry demo
# Programs, packages and checksums, in the folder dist
release: ; cd release && go run .
long: ; @.ci/long
fuzz: ; @.ci/long fuzz
