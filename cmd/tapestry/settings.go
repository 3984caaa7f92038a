package main

import (
	"errors"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/config/setting"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// daemonFlags adds a flag for each setting of the daemon.
func daemonFlags(flags *pflag.FlagSet) {
	table := setting.Of[config.Config]()
	for _, title := range []string{"Overlay", "Network", "Access", "Service", "Mirror", "HTTP and IPFS", "Limit", "Process"} {
		termui.AddFlagGroup(flags, title, func(group *pflag.FlagSet) {
			for _, s := range table {
				if s.Group == title {
					s.AddFlag(group)
				}
			}
		})
	}
	flags.Func("mirror-private-origin", "", func(string) error { return config.ErrPrivateOrigin })
	flags.Lookup("mirror-private-origin").Hidden = true
}

// daemonConfig merges the flags of cmd with the environment, the config file and the defaults.
func daemonConfig(cmd *cobra.Command) (config.Config, error) {
	cfg, err := config.Load(configSources(cmd))
	if err != nil {
		return cfg, config.Usage(err)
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
	if errors.Is(invalid, config.ErrNoOperator) { // The daemon may have that setting as a flag.
		c.configErr = invalid
		return cfg, nil
	}
	cfg, err := config.Salvage(configSources(cmd))
	if err != nil || !toleratesTypo(cmd, cfg) {
		return cfg, invalid
	}
	if c.configErr == nil && !c.JSON && cmd.Name() != "reload" { // That fails with the same error.
		text, _, _ := strings.Cut(invalid.Error(), " (known: ")
		c.warn(token.Redact(text))
	}
	c.configErr = invalid
	return cfg, nil
}

// toleratesTypo reports whether cmd may run with a salvaged configuration. The typo may be in the
// line that selects the daemon or the network, and a command must not change the wrong one.
func toleratesTypo(cmd *cobra.Command, salvaged config.Config) bool {
	switch cmd.Name() {
	case "status", "doctor", "peers", "nodes", "services", "objects", "ping", "locate", "explain", "ask", "reload", "version":
		return true
	case "admit":
		return cmd.Flags().Changed("network")
	}
	namedFile := cmd.Flags().Changed("config") || os.Getenv(config.Prefix+"CONFIG") != ""
	return !namedFile || cmd.Flags().Changed("state") || salvaged.Socket != "" || salvaged.State != defaultState()
}
