package share

import (
	"cmp"
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// maxFolders is the number of folders whose servers are remembered.
const maxFolders = 256

// downloads is the state that all downloads of a service share.
type downloads struct {
	history transfer.History
	crowd   transfer.Crowd
	// servers has the last known servers of recent folders. One that shares a new version withdraws
	// the manifest, but still has most of its files.
	servers lru.Cache[tapestry.GUID, []tapestry.Replica]
	// patchers has the servers that recent updates have asked for patches, by folder or file.
	patchers lru.Cache[tapestry.GUID, []tapestry.ID]
}

func newDownloads(cfg Config, store transfer.Store) *downloads {
	d := &downloads{crowd: transfer.Crowd{Host: cfg.Host, Zone: cfg.Zone, Store: store}}
	d.servers = lru.MustNew[tapestry.GUID, []tapestry.Replica](maxFolders)
	d.patchers = lru.MustNew[tapestry.GUID, []tapestry.ID](maxFolders)
	return d
}

// remember records the servers of a folder. If there are none, it returns the earlier ones.
func (d *downloads) remember(folder tapestry.GUID, servers []tapestry.Replica) []tapestry.Replica {
	if len(servers) == 0 {
		servers, _ = d.servers.Get(folder)
	} else {
		d.servers.Add(folder, servers)
	}
	return servers
}

// serversOf returns a function that lists the other servers of a folder.
func (s *Service) serversOf(folder tapestry.GUID) func(context.Context) []tapestry.Replica {
	locate := content.LocalServersFirst(s.node, folder)
	return func(ctx context.Context) []tapestry.Replica {
		return s.downloads.remember(folder, slices.DeleteFunc(locate(ctx), s.isSelf))
	}
}

func (s *Service) isSelf(r tapestry.Replica) bool { return r.ID == s.node.ID() }

func idsOf(servers []tapestry.Replica) (ids []tapestry.ID) {
	for _, r := range servers {
		ids = append(ids, r.ID)
	}
	return ids
}

// configure sets the options of a download of the items of q with the given indexes, which ascend.
func (s *Service) configure(d *transfer.Download, q control.DownloadRequest, indexes []int) {
	d.History = &s.downloads.history
	for _, chunk := range q.Local {
		if i, ok := slices.BinarySearch(indexes, chunk.Item); ok {
			chunk.Item = i
			d.Local = append(d.Local, chunk)
		}
	}
	if partial := partialChunksOf(q, indexes); len(partial) > 0 {
		d.Prefill = partial.prefill
	}
	if q.Share == nil {
		return
	}
	d.Crowd = &s.downloads.crowd
	if isUpdate := len(d.Local) > 0 || d.Prefill != nil; isUpdate {
		d.EarlierServers, _ = s.downloads.patchers.Get(cmp.Or(q.Folder, q.Items[indexes[0]].GUID))
	}
	d.ReadBack = func(item int, p []byte, offset int64) error {
		for _, name := range q.Share.Paths[indexes[item]] {
			if readRegular(filepath.Join(string(q.Share.Dir), string(name)), p, offset) == nil {
				return nil
			}
		}
		return fs.ErrNotExist
	}
}

// openRegular opens a regular file. Opening a pipe would block.
func openRegular(path string) (*os.File, error) {
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return nil, fs.ErrNotExist
	}
	return localpath.Open(path)
}

// readRegular fills p from a regular file.
func readRegular(path string, p []byte, offset int64) error {
	f, err := openRegular(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.ReadAt(p, offset)
	return err
}
