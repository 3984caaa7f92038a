package state

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/transports"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

var logger = logging.Logger("tapestry/net")

// programFile holds a programInfo. The daemon ignores it.
const programFile = "program.json"

// programInfo is what a program remembers, and a daemon has in its settings.
type programInfo struct {
	Ports       []uint16 `json:"ports,omitempty"`        // see transports.AssignPorts
	OpenNetwork string   `json:"open_network,omitempty"` // the overlay's name, if it has no secret
}

// A Request holds the arguments of tapestry.Open that select an overlay.
type Request struct {
	Dir                     string // empty for a node in memory
	Token                   string
	Create                  bool
	HasSeeds                bool
	NeedsNoSecret           bool                  // the program admits peers by other means, or all
	Secret                  *records.SecretConfig // nil unless an option sets a secret
	Network, DefaultNetwork string
}

// A Program is the state of a node from tapestry.Open. Nothing about its overlay is written before
// Commit, so a failed start does not affect the next one.
type Program struct {
	Overlay Overlay
	Key     crypto.PrivKey
	Store   datastore.Batching
	Member  bool // an earlier run has been in the overlay

	dir    string
	info   programInfo
	disk   *diskWaiter
	unlock func() error
}

// OpenProgramWithin is like OpenProgram, but gives up about a second after ctx is done. If the disk
// responds after all, the state is closed again.
func OpenProgramWithin(ctx context.Context, r Request) (*Program, error) {
	var opening job.Detacher
	var p *Program
	var err error
	if opening.Do(ctx, diskGrace, func() { p, err = OpenProgram(r) }) == nil {
		return p, err
	}
	go func() {
		if opening.Wait(context.Background()) == nil && err == nil {
			_ = p.close() // Nobody is left to tell.
		}
	}()
	return nil, fmt.Errorf("%w: %s: %w", ctx.Err(), r.Dir, errNoResponse)
}

// OpenProgram locks and loads the state for r. The caller must call Close unless it fails.
func OpenProgram(r Request) (*Program, error) {
	p := &Program{dir: r.Dir, disk: newDiskWaiter()}
	err := p.load(r)
	if err == nil {
		err = p.selectOverlay(r)
	}
	if err == nil {
		_, err = p.Overlay.RecoverNetwork(p.Store, r.Network, r.DefaultNetwork)
	}
	if err == nil {
		p.Overlay.Network, err = p.Overlay.NetworkFor(r.Network, r.DefaultNetwork)
	}
	if err == nil && p.Member && !r.HasSeeds { // Seeds may lead to another overlay.
		err = p.inheritNeighbors()
	}
	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// inheritNeighbors keeps a program with a new key in the overlay of its state directory.
func (p *Program) inheritNeighbors() error {
	self, err := peer.IDFromPrivateKey(p.Key)
	if err != nil {
		return err
	}
	return records.InheritNeighbors(context.Background(), p.Store, p.Overlay.Network, records.IDOf(self))
}

func (p *Program) load(r Request) (err error) {
	if p.dir == "" {
		p.Overlay.signerKey = new(signerKey)
		p.Store = dssync.MutexWrap(datastore.NewMapDatastore())
		p.Key, _, err = crypto.GenerateEd25519Key(rand.Reader)
		return err
	}
	if p.dir, err = filepath.Abs(p.dir); err != nil { // The program may change its working directory.
		return err
	}
	if p.unlock, err = Lock(p.dir); err != nil {
		return err
	}
	if p.Key, err = OpenKey(p.dir); err != nil {
		return err
	}
	store, err := OpenStore(p.dir, func(error) {}) // The node's calls and status report failures.
	if err != nil {
		return err
	}
	p.Store = store
	if err := p.loadOverlay(r); err != nil {
		return err
	}
	_, err = readJSON(filepath.Join(p.dir, programFile), &p.info)
	if !isDamage(err) {
		return err
	}
	if !p.Overlay.HasSecret && !r.HasSeeds && r.Token == "" { // The file may name an open overlay.
		return fmt.Errorf("%w; the file is damaged: restore it from a backup, or pass WithSeeds", err)
	}
	logger.Errorw("the saved ports are lost, so earlier invitations may not reach this node", "error", err)
	return nil
}

// loadOverlay reads the saved overlay. A token or secret in r stands in for damaged files.
func (p *Program) loadOverlay(r Request) (err error) {
	o := &p.Overlay
	if *o, err = ReadOverlay(p.dir); err != nil {
		return err
	}
	o.disk = p.disk
	var given *token.Token
	if t, err := token.Parse(r.Token); err == nil { // useToken reports an invalid one.
		given = &t
	}
	o.Inspect(given)
	if err := o.CheckRepair(given); err != nil {
		return err
	}
	if err := o.Damage(); err != nil && r.Token == "" && r.Secret == nil {
		return err
	}
	if !o.HasSecret || o.SecretDamaged {
		return nil
	}
	return o.LoadSecrets()
}

// selectOverlay sets Overlay and Member.
func (p *Program) selectOverlay(r Request) error {
	o := &p.Overlay
	p.Member = (o.HasSecret || o.HasInfo) && !o.Unconfirmed
	if !p.Member && (r.Create || r.Secret != nil) { // A daemon may have left an unconfirmed token.
		o.OverlayInfo = OverlayInfo{}
		o.Secrets = nil
	}
	switch {
	case r.Token != "" && r.Secret != nil:
		return fmt.Errorf("%w: Config.Token contains a secret: omit WithSecret and WithOptionalSecret", overlay.ErrOption)
	case r.Token != "":
		return p.useToken(r.Token)
	case r.Secret != nil && o.Secrets != nil && !o.sharesSecret(r.Secret.Secrets):
		return fmt.Errorf("%w: the secret differs from that of state directory %s: omit the option, "+
			"pass both secrets to rotate them, or delete %s to replace the saved one", overlay.ErrOption, p.dir, o.Path)
	case r.Secret != nil && (!r.Secret.Optional || p.Member || r.Create):
		o.Secrets = r.Secret.Secrets
	case o.Secrets != nil:
		return nil
	case p.Member:
		return fmt.Errorf("%w: state directory %s belongs to a private overlay, but has no secret: set Config.Token, or pass WithSecret",
			overlay.ErrOption, p.dir)
	case r.Create && r.HasSeeds:
		return fmt.Errorf("%w: Config.Create creates a new secret, which the seeds would not have: "+
			"join their overlay with Config.Token or WithSecret", overlay.ErrOption)
	case r.Create:
		o.Create()
	}
	if former := p.info.OpenNetwork; former != "" && !p.Member && (r.Network == former || r.Network == r.DefaultNetwork) {
		p.Member = true
		o.Network = former
	}
	if !p.Member && !r.Create && !r.HasSeeds {
		return fmt.Errorf("%w: no token, seeds or saved overlay: set Config.Token to an invitation, "+
			"or Config.Create to start a new private overlay", bootstrap.ErrNoSeeds)
	}
	if o.Secrets == nil && r.Secret == nil && !r.NeedsNoSecret {
		return fmt.Errorf("%w: Config.Token is empty, so anyone could join the overlay: set it to an invitation, "+
			"or set Config.AllowOpen if the overlay is meant to be open", overlay.ErrOption)
	}
	return nil
}

// sharesSecret reports whether the overlay has any of the given secrets.
func (o *Overlay) sharesSecret(secrets []string) bool {
	return slices.ContainsFunc(secrets, func(s string) bool { return slices.Contains(o.Secrets, s) })
}

// useToken selects the overlay of a token. A member keeps its own secrets.
func (p *Program) useToken(text string) error {
	o := &p.Overlay
	p.Member = p.Member && o.Secrets != nil
	t, err := token.Parse(text)
	switch {
	case err != nil:
	case !p.Member:
		err = o.UseToken(t)
	case t.Fingerprint() == o.Token:
		o.UseSigner(t)
	case cmp.Or(o.Network, t.Network) == t.Network && o.sharesSecret(t.Secrets):
		o.useInfo(t)
	default:
		err = fmt.Errorf("it is for another overlay than state directory %s, or the secret has changed: omit the token, "+
			"use another directory, or delete %s to move this node and its data to the token's overlay", p.dir, o.Path)
	}
	if err != nil {
		return fmt.Errorf("%w: Config.Token: %w", overlay.ErrOption, err)
	}
	return nil
}

// ListenAddrs parses and checks listen addresses. Port 0 becomes the port of earlier runs.
func (p *Program) ListenAddrs(texts []string) ([]multiaddr.Multiaddr, error) {
	var listen []multiaddr.Multiaddr
	for _, text := range texts {
		parsed, err := addrs.ParseListen(text)
		if err != nil {
			return nil, fmt.Errorf("%w: Config.Listen: %q: %w", overlay.ErrOption, text, err)
		}
		listen = append(listen, parsed...)
	}
	former := p.info.Ports
	listen, ports, err := transports.AssignPorts(listen, former)
	if err != nil {
		return nil, fmt.Errorf("listen: %w in Config.Listen", err)
	}
	if len(former) > 0 && len(ports) > len(former) {
		logger.Errorw("another program uses this node's port, so earlier invitations do not reach this node",
			"taken", former, "port", ports[len(former)])
	}
	p.info.Ports = ports
	return listen, nil
}

// Commit saves the overlay with the node's current secrets, and the ports, after a join. It gives
// up about a second after ctx is done.
func (p *Program) Commit(ctx context.Context, secrets []string) error {
	if p.dir == "" {
		return nil
	}
	next := *p // The writes may outlast the call.
	var err error
	if p.disk.tasks.Do(ctx, diskGrace, func() { err = next.commit(secrets) }) != nil {
		return fmt.Errorf("%w: %s: %w", ctx.Err(), p.dir, errNoResponse)
	}
	p.Overlay, p.info = next.Overlay, next.info
	return err
}

func (p *Program) commit(secrets []string) error {
	o := &p.Overlay
	p.info.OpenNetwork = o.Network
	if o.Secrets != nil {
		if err := checkStorable(secrets); err != nil {
			return err
		}
		p.info.OpenNetwork = ""
		o.Secrets = secrets
		o.Unconfirmed = false
		o.External = false
		if _, err := o.Save(); err != nil {
			return err
		}
	}
	return writeJSON(filepath.Join(p.dir, programFile), p.info)
}

// SaveSecrets replaces the saved secrets, if there are any.
func (p *Program) SaveSecrets(secrets []string) error {
	if p.dir == "" || p.Overlay.Secrets == nil {
		return nil
	}
	if err := checkStorable(secrets); err != nil {
		return err
	}
	o := p.Overlay
	o.Secrets = secrets
	o.NoteSecrets()
	if err := p.disk.do(o.SaveInfo); err != nil {
		return err
	}
	p.Overlay.InUse = o.InUse
	return p.disk.do(func() error { return writeFile(o.Path, secretText(secrets)) })
}

// BecomeSigner is Overlay.BecomeSigner.
func (p *Program) BecomeSigner() (idspace.ID, error) {
	o := p.Overlay // The write may outlast the call.
	err := p.disk.do(func() error {
		_, err := o.BecomeSigner()
		return err
	})
	if err != nil {
		return idspace.ID{}, err
	}
	p.Overlay = o
	return o.Signer, nil
}

// StopWaiting limits all current and future waits for the disk to about a second.
func (p *Program) StopWaiting() { p.disk.stop() }

// AwaitLoad runs load, which reads the datastore, and waits for it until about a second after ctx
// is done. If it fails, load may still be running. Once that has ended, discard is called and p is
// closed, so the caller must not close it.
func (p *Program) AwaitLoad(ctx context.Context, load, discard func()) error {
	err := p.disk.tasks.Do(ctx, diskGrace, load)
	if err == nil {
		return nil
	}
	go func() {
		_ = p.disk.tasks.Wait(context.Background()) // It fails only with its context.
		discard()
		_ = p.close() // Nobody is left to tell.
	}()
	return fmt.Errorf("%w: the datastore has not finished loading", err)
}

// Close is CloseWithin with the default timeout.
func (p *Program) Close() error { return p.CloseWithin(context.Background()) }

// CloseWithin closes the datastore and releases the lock. It waits until about a second after ctx
// is done, or for the default timeout if ctx has no deadline. If the disk is stalled, that
// continues in the background, and the directory stays locked until no write can land.
func (p *Program) CloseWithin(ctx context.Context) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	var closing job.Detacher
	var err error
	if closing.Do(ctx, diskGrace, func() { err = p.close() }) != nil {
		return fmt.Errorf("%w: %w, so %s stays locked until it does", overlay.ErrDatastore, errNoResponse, p.dir)
	}
	return err
}

func (p *Program) close() (err error) {
	p.disk.stop()
	_ = p.disk.tasks.Wait(context.Background()) // It fails only with its context.
	if p.Store != nil {
		err = p.Store.Close()
	}
	if p.unlock != nil {
		err = errors.Join(err, p.unlock())
	}
	return err
}
