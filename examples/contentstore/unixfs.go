package main

import (
	"fmt"

	unixfs "github.com/ipfs/boxo/ipld/unixfs/pb"
	blocks "github.com/ipfs/go-block-format"
	"github.com/ipfs/go-cid"
	dagpb "github.com/ipld/go-codec-dagpb"
	"github.com/ipld/go-ipld-prime/datamodel"
	"github.com/ipld/go-ipld-prime/fluent/qp"
	cidlink "github.com/ipld/go-ipld-prime/linking/cid"
	"google.golang.org/protobuf/proto"
)

// Blocks are in UnixFS, the format of IPFS, so that IPFS clients can read them. Only plain files
// and directories are supported (https://specs.ipfs.tech/unixfs).

// A dagNode is a decoded block: a directory with a link per entry, or a part of a file, whose
// content is its data followed by the content of its links.
type dagNode struct {
	dir   bool
	data  []byte
	links []link
}

// A link refers to a block.
type link struct {
	cid      cid.Cid
	name     string // only in a directory
	fileSize uint64 // bytes of content below the link
	dagSize  uint64 // bytes of all blocks below the link
}

// encode returns the block of an inner node.
func encode(meta *unixfs.Data, links []link) ([]byte, error) {
	data, err := proto.Marshal(meta)
	if err != nil {
		return nil, err
	}
	node, err := qp.BuildMap(dagpb.Type.PBNode, 2, func(m datamodel.MapAssembler) {
		qp.MapEntry(m, "Data", qp.Bytes(data))
		qp.MapEntry(m, "Links", qp.List(int64(len(links)), func(list datamodel.ListAssembler) {
			for _, l := range links {
				qp.ListEntry(list, qp.Map(3, l.assemble))
			}
		}))
	})
	if err != nil {
		return nil, err
	}
	return dagpb.AppendEncode(nil, node)
}

func (l link) assemble(m datamodel.MapAssembler) {
	qp.MapEntry(m, "Hash", qp.Link(cidlink.Link{Cid: l.cid}))
	qp.MapEntry(m, "Name", qp.String(l.name))
	qp.MapEntry(m, "Tsize", qp.Int(int64(l.dagSize)))
}

// decode parses a block. It leaves the sizes of the links zero.
func decode(b blocks.Block) (dagNode, error) {
	if b.Cid().Type() == cid.Raw {
		return dagNode{data: b.RawData()}, nil
	}
	builder := dagpb.Type.PBNode.NewBuilder()
	if err := dagpb.DecodeBytes(builder, b.RawData()); err != nil {
		return dagNode{}, fmt.Errorf("block %s: %w", b.Cid(), err)
	}
	pb := builder.Build().(dagpb.PBNode)
	var meta unixfs.Data
	if !pb.Data.Exists() || proto.Unmarshal(pb.Data.Must().Bytes(), &meta) != nil {
		return dagNode{}, fmt.Errorf("block %s is not UnixFS", b.Cid())
	}
	if meta.GetType() > unixfs.Data_File {
		return dagNode{}, fmt.Errorf("block %s has the unsupported type %v", b.Cid(), meta.GetType())
	}
	node := dagNode{dir: meta.GetType() == unixfs.Data_Directory, data: meta.Data}
	for links := pb.Links.Iterator(); !links.Done(); {
		_, next := links.Next()
		l := link{cid: next.Hash.Link().(cidlink.Link).Cid}
		if next.Name.Exists() {
			l.name = next.Name.Must().String()
		}
		node.links = append(node.links, l)
	}
	return node, nil
}
