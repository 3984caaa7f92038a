package simcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/internal/sim"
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
	if _, ok := tournament.RivalNamed(name); ok || name == tapestryProtocol {
		return nil
	}
	names := []string{tapestryProtocol}
	for _, p := range tournament.Rivals() {
		names = append(names, p.Name)
	}
	last := len(names) - 1
	return fmt.Errorf("--%s %q: want %s or %s", flag, name, strings.Join(names[:last], ", "), names[last])
}

// validateScenario checks that cfg is valid for its protocol. The error names the offending flag.
func validateScenario(cfg sim.Config) error {
	return cmp.Or(checkProtocol("protocol", cfg.Protocol), cfg.Validate())
}

// supports reports whether the simulation's protocol supports the value of a flag.
func (s *simulation) supports(flag *pflag.Flag) bool {
	_, plain := newSimulation()
	there, value := plain.Lookup(flag.Name), flag.Value.String()
	if s.cfg.Protocol == tapestryProtocol || there == nil || value == there.DefValue {
		return true
	}
	return slices.Contains(tournament.Flags, flag.Name) || slices.Contains(tournament.Flags, flag.Name+"="+value)
}

// protocolName returns the display name of a protocol, with models marked as such.
func protocolName(name string) string {
	if name == tapestryProtocol {
		return name
	}
	return name + " (model)"
}
