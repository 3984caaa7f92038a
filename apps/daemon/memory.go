package daemon

import (
	"cmp"
	"math"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
)

const (
	// pointerMemoryPercent is the share of the memory that pointers get by default.
	pointerMemoryPercent = 30
	// memoryPerPublished is the memory, in bytes, that allows one published object by default. It is
	// what the object takes if it is placed as pointers of its own.
	memoryPerPublished = 1 << 10
	// The minimum defaults for the number of published objects. An IPFS node typically has far more
	// blocks than other nodes have objects.
	minPublished, minPublishedForIPFS = 1_000_000, 20_000_000
	// assumedMemory is used if the size of the memory cannot be determined.
	assumedMemory = 1 << 30
)

// availableMemory returns the memory of the machine, or the limit of the cgroup if that is lower.
func availableMemory() int {
	size, err := memlimit.FromSystem()
	if err != nil {
		size = assumedMemory
	}
	if limit, err := memlimit.FromCgroup(); err == nil {
		size = min(size, limit)
	}
	return int(min(size, math.MaxInt))
}

// pointerLimits returns the node's limits, with defaults for the given bytes of memory.
func pointerLimits(cfg config.Config, memory int) tapestry.Limits {
	published := minPublished
	if cfg.IPFS != "" {
		published = minPublishedForIPFS
	}
	return tapestry.Limits{
		Memory:          cmp.Or(cfg.MaxPointerMemory, memory/100*pointerMemoryPercent),
		Pointers:        cfg.MaxPointers,
		PointersPerNode: cfg.MaxServerPointers,
		PointerBytes:    cfg.MaxPointerBytes,
		Published:       cmp.Or(cfg.MaxPublished, max(published, memory/memoryPerPublished)),
	}
}
