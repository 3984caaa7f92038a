package simcmd

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// readScenario sets flags from a YAML file, skipping those given on the command line. A repeatable
// flag takes a list.
func readScenario(path string, flags *pflag.FlagSet) error {
	text, err := input.ReadBytes(path, config.MaxFile)
	if err != nil {
		return fmt.Errorf("--scenario: %w", err)
	}
	entries, err := config.ReadYAML(path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	if len(entries) == 0 {
		return fmt.Errorf("%s sets no flags: want entries such as nodes: 100", path)
	}
	cmdline.LenientFlags(flags)
	given := map[string]bool{}
	flags.Visit(func(f *pflag.Flag) { given[f.Name] = true })
	for _, e := range entries {
		name := strings.ReplaceAll(e.Key, "_", "-")
		if given[name] {
			continue
		}
		if flags.Lookup(name) == nil || nonScenarioFlags[name] {
			return fmt.Errorf("%s:%d: unknown flag %q", path, e.Line, name)
		}
		for _, v := range e.Values {
			if err := flags.Set(name, v); err != nil {
				return fmt.Errorf("%s:%d: %w", path, e.Line, err)
			}
		}
	}
	return nil
}
