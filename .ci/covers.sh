# The paths that each step of .ci/long covers. A change in one of them makes the step due. A path is a
# file or a directory, and * matches within one name.
# shellcheck shell=bash disable=SC2034 # used by callers

declare -A covered
covers() { covered[$1]=${*:2}; }

core=(heartbeat leafset locate neighbormap publish routing surrogate internal/core protocol)
pointers=(publish protocol/batch)
formats=(protocol/wire internal/base/{frame,input})
simulator=(internal/{sim,trace})
library=('*.go' admission aggregate tapestrytest internal/{p2p,overlay,feature} locate/replicas internal/doc.go internal/base/{doc.go,job,lru,health})
services=(service internal/feature/endpoint)
transfer=(transfer internal/base/shastate)
mirror=(mirror internal/base/{httpbody,httpcheck})
storage=(internal/state internal/base/{atomicfile,socket,statfs,input})
command=(cmd apps metrics internal/base/{formats,localpath,sameorigin,unixsocket})
folders=(apps/files/{delta,folder,share})
stores=(internal/feature/stores examples/blob-cache delegated)
benchmarks=('bench/*.go' bench/go.{mod,sum} bench/{cache,contract,flood,idle,impair,peers,provide,scale,transfer})
modules=(go.{mod,sum} '*/go.mod' '*/*/go.mod' apps/live/page/go.mod)
mapfile -t fuzzed < <(git grep -l '^func Fuzz' -- '*_test.go' | sed -E 's|/[^/]*$||; s|.*_test\.go$|*.go|' | sort -u)

covers model "${core[@]}" internal/{overlay,feature,test}
covers access "${mirror[@]}" internal/base/atomicfile
covers transparency "${mirror[@]}" internal/test/transparency
covers folders "${transfer[@]}" "${folders[@]}"
covers contract internal/p2p internal/core/recovery "${benchmarks[@]}"
covers histories "${core[@]}" "${library[@]}" "${transfer[@]}" "${storage[@]}" "${command[@]}" delegated internal/test
covers regressions "${core[@]}" "${library[@]}" service internal/test/regressions
covers explore "${core[@]}" "${simulator[@]}"
covers fuzz "${formats[@]}" "${fuzzed[@]}"
covers race "${command[@]}" delegated internal/test
covers stress internal/test
covers chaos internal/{overlay,feature} internal/test/chaos

covers simulations "${core[@]}" "${simulator[@]}"
covers comparison "${core[@]}" "${simulator[@]}" cmd/tapestry/internal/simcmd docs/measurements/simulator.md
covers papers "${core[@]}" "${simulator[@]}" cmd/tapestry/internal/simcmd docs/measurements/papers.md
covers scenarios "${core[@]}" "${simulator[@]}"
covers statistics "${core[@]}" "${simulator[@]}"
covers collusion locate routing "${simulator[@]}"
covers costs locate routing "${simulator[@]}"
covers hostile_batches "${pointers[@]}" "${simulator[@]}"
covers million "${pointers[@]}" "${simulator[@]}"
covers fanout routing/multicast internal/feature/fanout "${simulator[@]}"
covers rivals "${simulator[@]}"
covers interleavings "${core[@]}" "${simulator[@]}"
covers invariants "${core[@]}" "${simulator[@]}"
covers race_short "${library[@]}" "${transfer[@]}" "${mirror[@]}" service
covers integration "${library[@]}" internal/test
covers mirror "${mirror[@]}"
covers large_core "${core[@]}" "${simulator[@]}"
covers large "${core[@]}" "${simulator[@]}" "${library[@]}" "${transfer[@]}" "${folders[@]}" service delegated internal/test/regressions

covers unprivileged internal/test .ci/checks/unprivileged
covers week internal/{overlay,feature} internal/test/soak
covers cache internal/{overlay,feature} "${benchmarks[@]}"
covers crowds "${transfer[@]}" "${benchmarks[@]}"
covers compare internal/p2p "${benchmarks[@]}"
covers wire "${simulator[@]}" "${benchmarks[@]}"
covers scale "${pointers[@]}" "${benchmarks[@]}"
covers scale_large "${pointers[@]}" "${benchmarks[@]}"
covers growth "${command[@]}" "${mirror[@]}" "${stores[@]}" docs/openapi.yaml .ci/checks/growth
covers chaos_short "${core[@]}" "${library[@]}" "${storage[@]}" internal/test/chaos
covers upgrade "${formats[@]}" internal/test/chaos .ci/checks/upgrade

covers images "${mirror[@]}" .ci/interop/images
covers models "${mirror[@]}" .ci/interop/models
covers helia delegated internal/base/httpcheck .ci/interop/helia
covers page apps/live .ci/interop/page
covers stores "${stores[@]}" .ci/checks/stores
covers kubo delegated apps/kubo .ci/interop/kubo
covers hf "${mirror[@]}" .ci/interop/{hf,models}
covers conformance "${mirror[@]}" .ci/interop/conformance
covers helm deploy .ci/interop/helm
covers workflows .github
covers modules "${modules[@]}" .ci/checks/modules
covers vulnerabilities "${modules[@]}"

covers cross "${modules[@]}" "${mirror[@]}" "${storage[@]}" "${command[@]}" internal/p2p
covers windows "${mirror[@]}" "${storage[@]}" "${command[@]}" internal/base/health internal/p2p .ci/wine .ci/checks/{windows,smoke}
covers portable "${mirror[@]}" "${storage[@]}" "${command[@]}" .ci/checks/portable
covers 386 "${formats[@]}" .ci/checks/smoke
covers arm64 deploy .ci/checks/smoke

covers lab internal/p2p "${benchmarks[@]}" .ci/checks/lab
covers doctor "${command[@]}" .ci/checks/doctor
covers days "${command[@]}" .ci/checks/days
covers starts "${command[@]}" .ci/checks/starts
covers exfat "${folders[@]}" internal/base/atomicfile .ci/checks/exfat
covers nat internal/p2p .ci/checks/nat .ci/netns.sh
covers plugin internal/p2p .ci/checks/plugin .ci/netns.sh
covers network internal/p2p .ci/checks/network .ci/netns.sh
covers roaming internal/p2p "${services[@]}" apps/tunnel .ci/checks/roaming .ci/netns.sh
covers services "${services[@]}" apps/tunnel .ci/checks/services
covers store_clients "${stores[@]}" docs/guides/stores.md .ci/checks/store-clients
covers package_cache "${mirror[@]}" docs/guides/packages.md .ci/checks/package-cache
covers cluster deploy .ci/interop/kubernetes
covers release "${modules[@]}" deploy
covers debian deploy .ci/checks/debian
covers systemd deploy .ci/checks/systemd
