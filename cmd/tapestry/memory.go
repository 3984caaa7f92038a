package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/gcpace"
)

// memoryLimitInterval is how often the cgroup's memory limit is reread. Kubernetes can resize a
// running container.
const memoryLimitInterval = time.Minute

// manageMemory tunes the garbage collector unless GOGC and GOMEMLIMIT are set. The memory limit is
// 90 % of the cgroup's, which leaves room for memory that the Go runtime does not account for.
func manageMemory(ctx context.Context, log *slog.Logger) {
	if os.Getenv("GOGC") == "" {
		gcpace.Start()
	}
	limit, err := memlimit.Set(memlimit.WithRefreshInterval(ctx, memoryLimitInterval))
	switch {
	case errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported), errors.Is(err, os.ErrNotExist):
	case err != nil:
		log.Info("cannot read the memory limit of the container or service; if there is one, set GOMEMLIMIT to 90 % of it", "error", err)
	default:
		log.Debug("memory", "GOMEMLIMIT", limit)
	}
}
