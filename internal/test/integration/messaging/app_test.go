package messaging_test

import "github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

const app = nodetest.App
