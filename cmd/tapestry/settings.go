package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// daemonConfig merges the flags of cmd with the environment, the config file and the defaults.
func daemonConfig(cmd *cobra.Command) (config.Config, error) {
	cfg, err := config.Load(configSources(cmd))
	if err != nil {
		return cfg, cmdline.Usage(err)
	}
	return cfg, nil
}

// loadConfig is like daemonConfig for the other commands, which must work while the file or the
// environment is invalid. It warns of such an error, and keeps it in c.configErr.
func (c *cli) loadConfig(cmd *cobra.Command) (config.Config, error) {
	cfg, invalid := daemonConfig(cmd)
	if invalid == nil {
		return cfg, nil
	}
	cfg, err := config.Salvage(configSources(cmd))
	if err != nil {
		return cfg, invalid
	}
	if c.configErr == nil && !c.JSON {
		text, _, _ := strings.Cut(invalid.Error(), " (known: ")
		fmt.Fprintf(c.Err, "warning: %s\n", termui.Escape(token.Redact(text)))
	}
	c.configErr = invalid
	return cfg, nil
}
