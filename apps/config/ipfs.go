package config

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/kubo"
)

// validateIPFS checks the ipfs* settings.
func (c Config) validateIPFS() error {
	var errs []error
	if c.IPFS == "" && c.IPFSAuthFile != "" {
		errs = append(errs, errors.New("ipfs_auth_file: requires ipfs"))
	}
	if c.IPFS != "" {
		if err := kubo.Check(c.IPFS); err != nil {
			errs = append(errs, fmt.Errorf("ipfs: %w", err))
		}
	}
	if !slices.Contains(kubo.Strategies, c.IPFSPublish) {
		errs = append(errs, fmt.Errorf("ipfs_publish: %q: want one of %s", c.IPFSPublish, strings.Join(kubo.Strategies, ", ")))
	}
	return errors.Join(errs...)
}
