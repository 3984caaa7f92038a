package sim

import "github.com/tapestry-dolr/tapestry/internal/test/sizetest"

// runs returns how many seeds of a scenario to run: all of them in the long tests. tapestry sim
// explore runs more.
func runs(many int) uint64 { return sizetest.Of(1, uint64(many+7)/8, uint64(many)) }
