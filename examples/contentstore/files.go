package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	unixfs "github.com/ipfs/boxo/ipld/unixfs/pb"
	blocks "github.com/ipfs/go-block-format"
	"github.com/ipfs/go-cid"
	"github.com/multiformats/go-multihash"
)

const (
	// chunkSize and maxLinks give a file the CID that "ipfs add --cid-version 1" gives it.
	chunkSize = 256 << 10
	maxLinks  = 174
	// maxBlockSize is Bitswap's limit. A directory is one block, so it has up to about 30,000 entries.
	maxBlockSize = 2 << 20
)

// importPath splits the file or directory at path into blocks and stores them.
func (s *store) importPath(ctx context.Context, path string) (link, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return link{}, err
	case info.Mode().IsRegular():
		return s.importFile(ctx, path)
	case info.IsDir():
		return s.importDir(ctx, path)
	}
	return link{}, fmt.Errorf("%s: not a regular file or directory", path)
}

func (s *store) importDir(ctx context.Context, path string) (link, error) {
	entries, err := os.ReadDir(path)
	if err != nil {
		return link{}, err
	}
	var links []link
	for _, e := range entries {
		if e.Type()&^fs.ModeDir != 0 {
			continue // skip symbolic links and special files
		}
		child, err := s.importPath(ctx, filepath.Join(path, e.Name()))
		if err != nil {
			return link{}, err
		}
		child.name = e.Name()
		links = append(links, child)
	}
	dir, err := s.putNode(ctx, &unixfs.Data{Type: unixfs.Data_Directory.Enum()}, links)
	if err != nil {
		return link{}, fmt.Errorf("%s: %w", path, err)
	}
	return dir, nil
}

func (s *store) importFile(ctx context.Context, path string) (link, error) {
	data, err := os.ReadFile(path) // The blockstore is in memory anyway.
	if err != nil {
		return link{}, err
	}
	var leaves []link
	for rest := bytes.NewBuffer(data); rest.Len() > 0 || len(leaves) == 0; {
		leaf, err := s.put(ctx, cid.Raw, rest.Next(chunkSize))
		if err != nil {
			return link{}, err
		}
		leaf.fileSize = leaf.dagSize
		leaves = append(leaves, leaf)
	}
	return s.putTree(ctx, leaves)
}

// putTree stores a balanced tree above the parts of a file, and returns its root.
func (s *store) putTree(ctx context.Context, parts []link) (link, error) {
	if len(parts) == 1 {
		return parts[0], nil
	}
	var parents []link
	for children := range slices.Chunk(parts, maxLinks) {
		meta := &unixfs.Data{Type: unixfs.Data_File.Enum(), Filesize: new(uint64)}
		for _, child := range children {
			*meta.Filesize += child.fileSize
			meta.Blocksizes = append(meta.Blocksizes, child.fileSize)
		}
		parent, err := s.putNode(ctx, meta, children)
		if err != nil {
			return link{}, err
		}
		parents = append(parents, parent)
	}
	return s.putTree(ctx, parents)
}

func (s *store) putNode(ctx context.Context, meta *unixfs.Data, children []link) (link, error) {
	data, err := encode(meta, children)
	if err != nil {
		return link{}, err
	}
	if len(data) > maxBlockSize {
		return link{}, fmt.Errorf("%d entries do not fit in a block: move some to subdirectories", len(children))
	}
	node, err := s.put(ctx, cid.DagProtobuf, data)
	node.fileSize = meta.GetFilesize()
	for _, child := range children {
		node.dagSize += child.dagSize
	}
	return node, err
}

func (s *store) put(ctx context.Context, codec uint64, data []byte) (link, error) {
	c, err := cid.V1Builder{Codec: codec, MhType: multihash.SHA2_256}.Sum(data)
	if err != nil {
		return link{}, err
	}
	b, err := blocks.NewBlockWithCid(data, c)
	if err != nil {
		return link{}, err
	}
	return link{cid: c, dagSize: uint64(len(data))}, s.blocks.AddBlock(ctx, b)
}

// export writes the file or directory c to path, which must not exist.
func (s *store) export(ctx context.Context, c cid.Cid, path string) error {
	node, err := s.load(ctx, c)
	if err != nil {
		return err
	}
	if !node.dir {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
		if err != nil {
			return err
		}
		err = s.writeContent(ctx, f, c)
		return errors.Join(err, f.Close())
	}
	if err := os.Mkdir(path, 0o777); err != nil {
		return err
	}
	for _, l := range node.links {
		if !filepath.IsLocal(l.name) || filepath.Base(l.name) != l.name {
			return fmt.Errorf("directory %s has the invalid entry %q", c, l.name)
		}
		if err := s.export(ctx, l.cid, filepath.Join(path, l.name)); err != nil {
			return err
		}
	}
	return nil
}

func (s *store) writeContent(ctx context.Context, w io.Writer, c cid.Cid) error {
	node, err := s.load(ctx, c)
	if err != nil {
		return err
	}
	if _, err := w.Write(node.data); err != nil {
		return err
	}
	for _, l := range node.links {
		if err := s.writeContent(ctx, w, l.cid); err != nil {
			return err
		}
	}
	return nil
}

func (s *store) load(ctx context.Context, c cid.Cid) (dagNode, error) {
	if err := ctx.Err(); err != nil {
		return dagNode{}, err
	}
	b, err := s.blocks.GetBlock(ctx, c)
	if err != nil {
		return dagNode{}, err
	}
	return decode(b)
}
