package transfer

import logging "github.com/ipfs/go-log/v2"

var logger = logging.Logger("tapestry/transfer")
