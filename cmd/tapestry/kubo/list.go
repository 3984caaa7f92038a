package kubo

import (
	"context"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
)

// Strategies are the supported values of Kubo's Provide.Strategy: all blocks, the blocks of pinned
// content, or only the pinned roots.
var Strategies = []string{"all", "pinned", "roots"}

// listCommands maps each strategy to the commands that list its CIDs. Pinned content comes first,
// so that it has priority if the overlay cannot accept everything.
var listCommands = map[string][]string{
	"all":    {"pin/ls?type=recursive&stream=true", "pin/ls?type=direct&stream=true", "refs/local"},
	"pinned": {"pin/ls?type=recursive&stream=true", "pin/ls?type=direct&stream=true", "pin/ls?type=indirect&stream=true"},
	"roots":  {"pin/ls?type=recursive&stream=true", "pin/ls?type=direct&stream=true"},
}

// listTimeout bounds one listing, which takes minutes for many millions of blocks.
const listTimeout = time.Hour

// list returns all objects to publish. It never returns a partial list.
func (f *Follower) list(ctx context.Context) (has []tapestry.GUID, err error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	pinned := make(map[tapestry.GUID]bool)
	for i, command := range listCommands[f.Strategy] {
		err := f.API.refs(ctx, command, func(c cid.Cid) {
			if c.Prefix().MhType == multihash.IDENTITY {
				return // an identity CID embeds its content and needs no provider
			}
			g := tapestry.GUIDFromMultihash(c.Hash())
			if pinned[g] {
				return
			}
			if i < len(listCommands[f.Strategy])-1 { // no listing repeats a CID, so the last one need not be recorded
				pinned[g] = true
			}
			has = append(has, g)
		})
		if err != nil {
			return nil, err
		}
	}
	return has, nil
}
