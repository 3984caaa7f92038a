package config

import (
	"errors"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/kubo"
)

// validateIPFS checks the ipfs* settings.
func (c Config) validateIPFS() error {
	var errs problems
	if c.IPFS == "" && c.IPFSAuthFile != "" {
		errs.addf("ipfs_auth_file: requires ipfs")
	}
	if c.IPFS != "" {
		if err := kubo.Check(c.IPFS); err != nil {
			errs.addf("ipfs: %w", err)
		}
	}
	if !slices.Contains(kubo.Strategies, c.IPFSPublish) {
		errs.addf("ipfs_publish: %q: want one of %s", c.IPFSPublish, strings.Join(kubo.Strategies, ", "))
	}
	return errors.Join(errs...)
}
