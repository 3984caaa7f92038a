package nodetest

import (
	"math/rand/v2"
	"time"

	"github.com/libp2p/go-libp2p"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
)

// RandomLatency returns a latency model that places the hosts at random points in a square. One-way
// latencies range from 1 ms to about 60 ms.
func RandomLatency(seed uint64, hosts int) func(from, to int) time.Duration {
	r := rand.New(rand.NewPCG(seed, 9))
	x, y := make([]float64, hosts), make([]float64, hosts)
	for i := range x {
		x[i], y[i] = r.Float64(), r.Float64()
	}
	return func(from, to int) time.Duration {
		dx, dy := x[from]-x[to], y[from]-y[to]
		return time.Millisecond + time.Duration((dx*dx+dy*dy)*float64(30*time.Millisecond))
	}
}

// RuntimeHost returns the resource and connection managers that are recommended to users.
func RuntimeHost() libp2p.Option {
	return libp2p.ChainOptions(limits.Managers(160), limits.DialOptions, hostconfig.Option, hostconfig.Dedicated)
}

// NoSampling returns a configuration that disables random peer sampling, so that nodes rarely dial
// once their tables are full.
func NoSampling() p2p.Config {
	var cfg p2p.Config
	cfg.Node.Membership.Sample = 24 * time.Hour
	return cfg
}

// HostWithoutAutoNAT configures a host whose reachability the test sets.
func HostWithoutAutoNAT(cfg *libp2p.Config) error {
	err := cfg.Apply(tapestry.HostOptions(tapestry.DefaultMaxLinks))
	cfg.EnableService = false
	return err
}
