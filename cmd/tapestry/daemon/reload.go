package daemon

import (
	"context"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
)

// Reread reloads the configuration and the files that it refers to. Changes to the services, and to
// the contents of the secret file, allow file, certificate, revocation list, HTTP token and IPFS
// secret take effect immediately. later lists the changed settings that need a restart. On error
// the daemon keeps its previous configuration.
func (d *Daemon) Reread() (later []string, err error) {
	d.reloadMu.Lock()
	defer d.reloadMu.Unlock()
	next := d.cfg
	if d.loadConfig != nil {
		if next, err = d.loadConfig(); err != nil {
			return nil, fmt.Errorf("the daemon keeps its previous configuration: %w", err)
		}
	}
	if next.FormerNetwork != "" && next.FormerNetwork == d.cfg.Network { // repeat the substitution that keepNetwork makes at startup
		next.Network = d.cfg.Network
	}
	if name, err := d.private.NetworkFor(next.Network, tapestry.DefaultNetwork); err == nil {
		next.Network = name
	}
	read, err := readSecrets(next)
	var shared []string
	if err == nil {
		shared, err = d.rereadSecrets(next)
	}
	for _, path := range []string{next.AllowFile, d.cfg.AllowFile} { // only validate: a new path takes effect at the next start
		if err == nil && path != "" {
			_, err = d.readAllowFile(path)
		}
	}
	if err == nil {
		err = next.CheckSeedFile()
	}
	var admits credentials
	if err == nil {
		admits, err = d.readAdmission(next)
	}
	if err == nil { // the first change, because a port may be in use
		err = d.configureServices(next)
	}
	if err == nil {
		err = d.Reload()
	}
	if err == nil {
		err = d.applyCredentials(next, admits)
	}
	if err == nil && shared != nil {
		d.private.Secrets, err = shared, d.node.SetSecrets(shared...)
		d.secretCount.Store(int32(len(shared)))
	}
	if err != nil {
		return nil, fmt.Errorf("the daemon keeps its previous configuration: %w", err)
	}
	later = append(slices.DeleteFunc(config.Changed(d.cfg, next), isServiceSetting), d.applySecrets(next, read)...)
	slices.Sort(later)
	return slices.Compact(later), nil
}

// Reload implements control.API.
func (a *api) Reload(context.Context, control.ReloadRequest) (control.ReloadReply, error) {
	later, err := a.d.Reread()
	return control.ReloadReply{Restart: append([]string{}, later...)}, err
}
