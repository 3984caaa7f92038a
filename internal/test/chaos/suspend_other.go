//go:build !unix

package main

import (
	"errors"
	"os"
	"time"
)

func suspend(*os.Process, time.Duration) error { return errors.New("pausing a process requires Unix") }
