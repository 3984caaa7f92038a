package download

import (
	"encoding/binary"
	"io"
	"os"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/space"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A part is a file that is being downloaded. Its checkpoint follows the object's last byte.
type part struct {
	*os.File
	resumable bool // it has had a checkpoint, which unverified data may not have destroyed
	trimmed   bool // nothing follows the checkpoint
}

// checkpoint returns where to resume the download of g. It checks the data, which may not have
// survived a crash, and empties the file if that fails.
func (p *part) checkpoint(g tapestry.GUID) (transfer.Checkpoint, error) {
	info, err := p.Stat()
	if err != nil {
		return transfer.Checkpoint{}, err
	}
	var c transfer.Checkpoint
	length := int64(binary.Size(c))
	size := info.Size() - length
	p.resumable = size > 0 && binary.Read(io.NewSectionReader(p, size, length), binary.BigEndian, &c) == nil && c.Size == size && c.Verify(p, g)
	if p.resumable {
		return c, nil
	}
	return transfer.Checkpoint{}, p.Truncate(0)
}

// write stores a frame's data.
func (p *part) write(f control.Frame) error {
	if _, err := (space.SparseWriter{File: p.File}).WriteAt(f.Data, f.Offset); err != nil {
		return err
	}
	if !f.Verified || f.Offset == 0 {
		p.trimmed = false
		return nil
	}
	if !p.trimmed { // Unverified data may extend beyond the object.
		if err := p.Truncate(f.Size); err != nil {
			return err
		}
	}
	err := binary.Write(io.NewOffsetWriter(p, f.Size), binary.BigEndian, f.Checkpoint)
	p.resumable, p.trimmed = p.resumable || err == nil, true
	return err
}
