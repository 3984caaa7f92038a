# The paths that each step of .ci/long covers. A change in one of them makes the step due. A path is a
# file or a directory, and * matches within one name.
# shellcheck shell=bash disable=SC2034 # used by callers

declare -A covered
covers() { covered[$1]=${*:2}; }

core=(heartbeat leafset locate neighbormap publish routing surrogate internal/{core,env,idspace,keyrange,mono})
pointers=(publish internal/core/{batch,placement,pointers})
formats=(internal/{wire,frame,input})
simulator=(internal/{sim,trace})
library=('*.go' admission aggregate tapestrytest internal/{host,overlay,replicas,service,job,lru,health})
services=(service internal/service/{endpoint,mux})
transfer=(transfer internal/shastate)
mirror=(mirror internal/{httpbody,httpcheck})
storage=(internal/{state,atomicfile,socket,statfs,textfile})
command=(cmd/tapestry metrics)
folders=(cmd/tapestry/internal/{delta,folder,share})
stores=(internal/service/stores examples/blob-cache delegated)
benchmarks=('bench/*.go' bench/go.{mod,sum} bench/{cache,contract,flood,idle,impair,peers,provide,scale,transfer})
modules=(go.{mod,sum} '*/go.mod' '*/*/go.mod' cmd/tapestry/live/page/go.mod)
mapfile -t fuzzed < <(git grep -l '^func Fuzz' -- '*_test.go' | sed -E 's|/[^/]*$||; s|.*_test\.go$|*.go|' | sort -u)

covers model "${core[@]}" internal/{overlay,service,test}
covers access "${mirror[@]}" internal/atomicfile
covers transparency "${mirror[@]}" internal/test/transparency
covers folders "${transfer[@]}" "${folders[@]}"
covers contract internal/host internal/core/recovery "${benchmarks[@]}"
covers histories "${core[@]}" "${library[@]}" "${transfer[@]}" "${storage[@]}" "${command[@]}" delegated internal/test
covers regressions "${core[@]}" "${library[@]}" service internal/test/regressions
covers explore "${core[@]}" "${simulator[@]}"
covers fuzz "${formats[@]}" "${fuzzed[@]}"
covers race "${command[@]}" delegated internal/test
covers stress internal/test
covers chaos internal/{overlay,service} internal/test/chaos

covers simulations "${core[@]}" "${simulator[@]}"
covers comparison "${core[@]}" "${simulator[@]}" cmd/tapestry/internal/simcmd docs/simulation.md
covers papers "${core[@]}" "${simulator[@]}" cmd/tapestry/internal/simcmd docs/paper.md
covers scenarios "${core[@]}" "${simulator[@]}"
covers statistics "${core[@]}" "${simulator[@]}"
covers collusion locate routing "${simulator[@]}"
covers costs locate routing "${simulator[@]}"
covers hostile_batches "${pointers[@]}" "${simulator[@]}"
covers million "${pointers[@]}" "${simulator[@]}"
covers fanout internal/core/multicast internal/service/fanout "${simulator[@]}"
covers rivals "${simulator[@]}"
covers interleavings "${core[@]}" "${simulator[@]}"
covers invariants "${core[@]}" "${simulator[@]}"
covers race_short "${library[@]}" "${transfer[@]}" "${mirror[@]}" service
covers integration "${library[@]}" internal/test
covers mirror "${mirror[@]}"
covers large "${core[@]}" "${simulator[@]}" "${library[@]}" "${transfer[@]}" "${folders[@]}" service delegated internal/test/regressions

covers unprivileged internal/test .ci/checks/unprivileged
covers week internal/{overlay,service} internal/test/soak
covers cache internal/{overlay,service} "${benchmarks[@]}"
covers crowds "${transfer[@]}" "${benchmarks[@]}"
covers compare internal/host "${benchmarks[@]}"
covers wire "${simulator[@]}" "${benchmarks[@]}"
covers scale "${pointers[@]}" "${benchmarks[@]}"
covers scale_large "${pointers[@]}" "${benchmarks[@]}"
covers chaos_short "${core[@]}" "${library[@]}" "${storage[@]}" internal/test/chaos
covers upgrade "${formats[@]}" internal/test/chaos .ci/checks/upgrade

covers images "${mirror[@]}" .ci/interop/images
covers models "${mirror[@]}" .ci/interop/models
covers helia delegated internal/httpcheck .ci/interop/helia
covers page cmd/tapestry/live .ci/interop/page
covers stores "${stores[@]}" .ci/checks/stores
covers kubo delegated cmd/tapestry/kubo .ci/interop/kubo
covers hf "${mirror[@]}" .ci/interop/{hf,models}
covers conformance "${mirror[@]}" .ci/interop/conformance
covers helm deploy .ci/interop/helm
covers workflows .github
covers modules "${modules[@]}" .ci/checks/modules
covers vulnerabilities "${modules[@]}"

covers cross "${modules[@]}" "${mirror[@]}" "${storage[@]}" "${command[@]}" internal/host
covers windows "${mirror[@]}" "${storage[@]}" "${command[@]}" internal/{health,host} .ci/wine .ci/checks/{windows,smoke}
covers portable "${mirror[@]}" "${storage[@]}" "${command[@]}" .ci/checks/portable
covers 386 "${formats[@]}" .ci/checks/smoke
covers arm64 deploy .ci/checks/smoke

covers lab internal/host "${benchmarks[@]}" .ci/checks/lab
covers doctor "${command[@]}" .ci/checks/doctor
covers days "${command[@]}" .ci/checks/days
covers starts "${command[@]}" .ci/checks/starts
covers exfat "${folders[@]}" internal/atomicfile .ci/checks/exfat
covers nat internal/host .ci/checks/nat .ci/netns.sh
covers plugin internal/host .ci/checks/plugin .ci/netns.sh
covers network internal/host .ci/checks/network .ci/netns.sh
covers roaming internal/host "${services[@]}" cmd/tapestry/forward .ci/checks/roaming .ci/netns.sh
covers services "${services[@]}" cmd/tapestry/forward .ci/checks/services
covers store_clients "${stores[@]}" docs/stores.md .ci/checks/store-clients
covers package_cache "${mirror[@]}" docs/packages.md .ci/checks/package-cache
covers cluster deploy .ci/interop/kubernetes
covers release "${modules[@]}" deploy
covers debian deploy .ci/checks/debian
covers systemd deploy .ci/checks/systemd
