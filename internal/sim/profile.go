package sim

import (
	"errors"
	"os"
	"runtime"
	"runtime/pprof"
)

// profiled runs do and writes the configured profiles. The heap profile is taken right after do,
// while all nodes still exist.
func (r *run) profiled(do func()) (err error) {
	if r.cfg.CPUProfile != "" {
		f, err := os.Create(r.cfg.CPUProfile)
		if err != nil {
			return err
		}
		defer f.Close()
		if err := pprof.StartCPUProfile(f); err != nil {
			return err
		}
	}
	do()
	if r.cfg.CPUProfile != "" {
		pprof.StopCPUProfile()
	}
	if r.cfg.MemProfile == "" {
		return nil
	}
	f, err := os.Create(r.cfg.MemProfile)
	if err != nil {
		return err
	}
	runtime.GC() // exclude garbage from the profile
	return errors.Join(pprof.Lookup("heap").WriteTo(f, 0), f.Close())
}
