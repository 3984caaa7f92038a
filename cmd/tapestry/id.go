package main

import (
	"errors"
	"io"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

func (c *cli) id() *cobra.Command {
	return &cobra.Command{
		Use:   "id",
		Short: "Print this node's IDs",
		Long: `Print the node ID and libp2p peer ID, in the format of an allow file. This needs no daemon, and
creates the state directory's key if necessary.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := c.loadConfig(cmd)
			if err != nil {
				return err
			}
			key, err := keyOf(cfg)
			if err != nil {
				return err
			}
			p, err := peer.IDFromPrivateKey(key)
			if err != nil {
				return err
			}
			who := struct {
				ID   tapestry.ID `json:"id"`
				Peer string      `json:"peer"`
			}{tapestry.NodeIDFromPeer(p), p.String()}
			return c.Print(who, func(w io.Writer) {
				termui.Row(w, "node", who.ID)
				termui.Row(w, "peer", who.Peer)
			})
		},
	}
}

// keyOf returns the key in the state directory. Without one, it returns the key of the system
// service if other commands would talk to that, and otherwise a new one.
func keyOf(cfg config.Config) (crypto.PrivKey, error) {
	if cfg.State != "" {
		if key, err := state.ReadKey(cfg.State); !errors.Is(err, state.ErrNoKey) {
			return key, err
		}
	}
	if selectSocket(cfg, defaultState(), serviceState) != cfg.ControlSocket() {
		return state.ReadKey(serviceState)
	}
	if cfg.State == "" {
		return nil, config.ErrNoState
	}
	return state.CreateKey(cfg.State)
}
