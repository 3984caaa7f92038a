package containers

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// installedRelease returns the release of the containerd in PATH, or zero if it is unknown.
func installedRelease() release {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "containerd", "--version").Output()
	r, _ := parseRelease(string(out))
	return r
}

// process is a running containerd.
type process struct {
	config  string    // the value of its --config flag
	started time.Time // zero if there is no process
}

// findContainerd returns the containerd of this host, ignoring those that belong to Docker, k3s,
// RKE2 or a container. Only root's processes count, because the result decides what root writes.
func findContainerd(proc string) process {
	read := func(elem ...string) string {
		text, _ := os.ReadFile(filepath.Join(proc, filepath.Join(elem...)))
		return string(text)
	}
	namespace, _ := os.Readlink(filepath.Join(proc, "self/ns/mnt"))
	entries, _ := os.ReadDir(proc)
	for _, e := range entries {
		pid := e.Name()
		if read(pid, "comm") != "containerd\n" || !strings.Contains(read(pid, "status"), "\nUid:\t0\t0\t") {
			continue
		}
		if other, err := os.Readlink(filepath.Join(proc, pid, "ns/mnt")); err != nil || other != namespace {
			continue
		}
		config := flagValue(strings.Split(read(pid, "cmdline"), "\x00"), "--config", "-config", "-c")
		if strings.Contains(config, "/docker/") || strings.Contains(config, "/rancher/") {
			continue
		}
		if config != "" && !filepath.IsAbs(config) {
			dir, _ := os.Readlink(filepath.Join(proc, pid, "cwd"))
			config = filepath.Join(dir, config)
		}
		// proc_pid_stat(5): field 22 is the start time, in hundredths of a second since boot.
		stat, uptime := strings.Fields(read(pid, "stat")), strings.Fields(read("uptime"))
		if len(stat) < 22 || len(uptime) == 0 {
			continue
		}
		ticks, _ := strconv.ParseFloat(stat[21], 64)
		seconds, _ := strconv.ParseFloat(uptime[0], 64)
		age := time.Duration((seconds - ticks/100) * float64(time.Second))
		return process{config, time.Now().Add(-age)}
	}
	return process{}
}

// flagValue returns the value of a flag with one of these names in a command line.
func flagValue(args []string, names ...string) string {
	for i, arg := range args {
		for _, name := range names {
			if value, ok := strings.CutPrefix(arg, name+"="); ok {
				return value
			}
			if arg == name && i+1 < len(args) {
				return args[i+1]
			}
		}
	}
	return ""
}
