package simcmd

import (
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/rivals"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/tournament"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// tapestryProtocol names the real protocol implementation. All other protocols are models.
var tapestryProtocol = sim.Default().Protocol

// runScenario runs cfg with the simulator for its protocol.
func runScenario(cfg sim.Config) (report.Report, error) {
	if cfg.Protocol == tapestryProtocol {
		return sim.Run(cfg)
	}
	return tournament.Run(cfg)
}

// checkProtocol returns an error, which mentions flag, if the protocol is unknown.
func checkProtocol(flag, name string) error {
	if _, ok := rivals.Named(name); ok || name == tapestryProtocol {
		return nil
	}
	names := []string{tapestryProtocol}
	for _, p := range rivals.All() {
		names = append(names, p.Name)
	}
	last := len(names) - 1
	return fmt.Errorf("--%s %q: want %s or %s", flag, name, strings.Join(names[:last], ", "), names[last])
}

// validateScenario checks that cfg is valid for its protocol. The error names the offending flag.
func validateScenario(cfg sim.Config) error {
	if err := checkProtocol("protocol", cfg.Protocol); err != nil {
		return err
	}
	if cfg.Protocol != tapestryProtocol && len(cfg.Surge) > 0 {
		return fmt.Errorf("--surge: models such as %s use a constant lookup rate", cfg.Protocol)
	}
	if cfg.Protocol != tapestryProtocol && (cfg.Reorder > 0 || cfg.Duplicate > 0 || len(cfg.OneWay) > 0) {
		return fmt.Errorf("--reorder, --duplicate and --one-way: models such as %s run on a simpler network without these", cfg.Protocol)
	}
	if cfg.Protocol != tapestryProtocol && (cfg.ShuffleEvery > 0 || cfg.Roots != sim.Default().Roots || cfg.Deny+cfg.DropObjects > 0) {
		return fmt.Errorf("--roots, --shuffle-every, --deny and --drop-objects: models such as %s do not support these", cfg.Protocol)
	}
	cfg.Protocol = tapestryProtocol // Validate accepts only this protocol; the other rules also apply to models
	return cfg.Validate()
}

// checkModelSupport rejects settings that the protocol models do not support.
func (s *simulation) checkModelSupport() error {
	switch {
	case s.cfg.Protocol == tapestryProtocol:
		return nil
	case s.cfg.Check:
		return fmt.Errorf("--check: there are no oracles for the model of %s", s.cfg.Protocol)
	case s.cfg.Reconcile:
		return fmt.Errorf("--reconcile: the model of %s has no pointer paths to track", s.cfg.Protocol)
	case s.cfg.Recovery != sim.Default().Recovery:
		return fmt.Errorf("--recovery: the model of %s has its own recovery mechanism", s.cfg.Protocol)
	case s.trace != "":
		return fmt.Errorf("--trace: the model of %s does not write traces", s.cfg.Protocol)
	case s.cfg.CPUProfile != "" || s.cfg.MemProfile != "":
		return fmt.Errorf("--cpuprofile and --memprofile: the model of %s writes no profiles", s.cfg.Protocol)
	}
	return nil
}

// protocolName returns the display name of a protocol, with models marked as such.
func protocolName(name string) string {
	if name == tapestryProtocol {
		return name
	}
	return name + " (model)"
}
