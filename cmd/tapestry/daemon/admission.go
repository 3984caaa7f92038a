package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/config"
	"github.com/tapestry-dolr/tapestry/internal/input"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// credentials holds the contents of the certificate and revocation files.
type credentials struct {
	certificate string // the daemon's own certificate; empty if it needs none
	serials     map[uint64]bool
	peers       map[tapestry.ID]bool
}

// revokes reports whether c is revoked, by serial number or by peer ID.
func (a *credentials) revokes(c admission.Certificate) bool {
	return a.serials[c.Serial] || a.peers[tapestry.NodeIDFromPeer(c.Peer)]
}

// openAdmission reads the certificate and revocation files at startup.
func (d *Daemon) openAdmission() error {
	read, err := d.readAdmission(d.cfg)
	d.credentials.Store(&read)
	return err
}

// admissionOptions returns the node's admission option, or nil if no certificate is configured.
func (d *Daemon) admissionOptions() ([]tapestry.Option, error) {
	operators, err := d.cfg.Operators()
	if d.cfg.CertificateFile == "" || err != nil {
		return nil, err
	}
	revoked := func(c admission.Certificate) bool { return d.credentials.Load().revokes(c) }
	return []tapestry.Option{tapestry.WithAdmission(operators, d.credentials.Load().certificate, revoked)}, nil
}

// readAdmission reads the certificate and revocation files of cfg. Errors name the setting, and for
// an invalid certificate also the command that issues a new one.
func (d *Daemon) readAdmission(cfg config.Config) (a credentials, err error) {
	operators, err := cfg.Operators()
	if cfg.CertificateFile == "" || err != nil {
		return a, err
	}
	if cfg.RevokedFile != "" {
		if err := a.readRevoked(cfg.RevokedFile); err != nil {
			return a, fmt.Errorf("revoked_file: %w", err)
		}
	}
	key, err := state.OpenKey(cfg.State)
	if err != nil {
		return a, err
	}
	self, err := peer.IDFromPrivateKey(key)
	if err != nil {
		return a, err
	}
	rules := admission.Rules{Network: cfg.Network, Operators: operators, Revoked: a.revokes}
	if a.certificate, err = readCertificate(cfg.CertificateFile, rules, self); err != nil {
		return a, fmt.Errorf("certificate_file: %s: %w: ask the operator for the output of tapestry admit %v --network %s",
			cfg.CertificateFile, err, self, cfg.Network)
	}
	return a, nil
}

// readCertificate reads a certificate and verifies that it admits self.
func readCertificate(path string, rules admission.Rules, self peer.ID) (string, error) {
	text, err := readToken(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", errors.New("no such file")
	}
	if err != nil {
		return "", err
	}
	c, err := admission.Parse(text)
	if err == nil {
		err = rules.Check(c, self, time.Now())
	}
	return text, err
}

// readRevoked reads a revocation list: one serial number, peer ID or node ID per line.
func (a *credentials) readRevoked(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	a.serials, a.peers = map[uint64]bool{}, map[tapestry.ID]bool{}
	for line, err := range input.Lines(path, f) {
		if err != nil {
			return err
		}
		if serial, err := strconv.ParseUint(line.Text, 10, 64); err == nil {
			a.serials[serial] = true
			continue
		}
		id, err := parseNode(line.Text)
		if err != nil {
			return line.Wrap(fmt.Errorf("%q is neither a certificate serial number nor a peer ID or node ID: %w", line.Text, err))
		}
		a.peers[id] = true
	}
	return nil
}

// applyCredentials applies reloaded credentials, provided that their file paths are unchanged. A
// certificate from an operator that the running node does not trust takes effect at the next start,
// together with the changed operator setting.
func (d *Daemon) applyCredentials(next config.Config, read credentials) error {
	if d.cfg.CertificateFile == "" || next.CertificateFile == "" {
		return nil
	}
	now := *d.credentials.Load()
	if next.RevokedFile == d.cfg.RevokedFile {
		now.serials, now.peers = read.serials, read.peers
		d.credentials.Store(&now)
	}
	if next.CertificateFile != d.cfg.CertificateFile || read.certificate == now.certificate {
		return nil
	}
	err := d.node.RenewCertificate(read.certificate)
	if errors.Is(err, admission.ErrForeign) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("certificate_file: %w", err)
	}
	renewed := now
	renewed.certificate = read.certificate
	d.credentials.Store(&renewed)
	return nil
}
