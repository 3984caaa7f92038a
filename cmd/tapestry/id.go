package main

import (
	"io"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/daemon"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) id() *cobra.Command {
	return &cobra.Command{
		Use:   "id",
		Short: "Print this node's IDs",
		Long: `Print the node ID and the libp2p peer ID. They are derived from the key in the state
directory, so the daemon does not need to be running.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := c.loadConfig(cmd)
			if err != nil {
				return err
			}
			key, err := daemon.ReadKey(cfg.State)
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
