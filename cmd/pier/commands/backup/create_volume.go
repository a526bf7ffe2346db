package backup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"pier/api/client"
	"pier/cmd/pier/cli"
	"pier/cmd/pier/config"
	"pier/cmd/pier/datadir"
	"pier/internal/disk"
)

// localStatusTimeout keeps a hung node on this machine from holding up the backup of another cluster.
const localStatusTimeout = 10 * time.Second

// checkVolume refuses a target that would be lost with a container of Pier's image.
func checkVolume(target string) error {
	if os.Getenv(config.ImageVariable) == "" || !isDirectoryTarget(target) {
		return nil
	}

	// Comparing devices isn't enough: with some storage drivers, a volume is on the same device as the container.
	mounts, err := os.ReadFile("/proc/self/mounts")
	if err != nil {
		return fmt.Errorf("check that %s is on a volume (--allow-ephemeral skips this check): %w", target, err)
	}

	return checkMounted(string(mounts), target)
}

// checkMounted is checkVolume for a table in the format of /proc/self/mounts.
func checkMounted(mounts, target string) error {
	dir, err := nearestExisting(cli.AbsolutePath(target))
	if err != nil {
		return fmt.Errorf("check that %s is on a volume: %w", target, err)
	}

	mountPoint, fileSystem := findMount(mounts, dir)
	isInMemory := slices.Contains([]string{"tmpfs", "devtmpfs", "ramfs"}, fileSystem)
	if mountPoint == "/" || isInMemory {
		return cli.UsageError("%s isn't on a persistent volume, so the backup would be lost with this container; "+
			"mount a volume there, or add --allow-ephemeral if you will copy the backup out", cli.AbsolutePath(target))
	}

	return nil
}

// dataOnDiskOf returns the directory of the cluster's data that would be lost together with a target, or "".
func (o *backupOptions) dataOnDiskOf(target string) string {
	dataDir := cli.ResolveDataDir(o.Cmd, o.DataDir)

	dir := sharesDiskWith(target, dataDir)
	if dir == "" || o.isOtherCluster(dataDir) {
		return ""
	}
	return dir
}

// isOtherCluster reports whether this machine's node is known not to belong to the cluster that is backed up, as on a
// standby site that also keeps the backups of the main one.
func (o *backupOptions) isOtherCluster(dataDir string) bool {
	if o.Server == "" {
		return false
	}

	node := client.New(client.Options{Socket: datadir.Socket(dataDir), ReadTimeout: localStatusTimeout})
	local, err := client.GetStatus.Do(o.Context(), node, client.None{})
	if err != nil || local.ClusterID == "" {
		return false
	}

	remote, err := o.Call(client.GetStatus, client.None{})
	return err == nil && remote.ClusterID != "" && remote.ClusterID != local.ClusterID
}

// sharesDiskWith returns the data or blob directory that contains a target or shares its file system, or "" if it finds
// none. dataDir is where this machine's node keeps its data, if the machine has a node.
func sharesDiskWith(target, dataDir string) string {
	switch {
	case target == "-":
		target = "/dev/stdout" // On Linux, this link leads to the file that the output is redirected to.
	case !isDirectoryTarget(target):
		return ""
	}

	path, err := nearestExisting(cli.AbsolutePath(target))
	if err != nil {
		return ""
	}

	isOfNode := func(dir string) bool { return disk.DataMark.IsIn(dir) || disk.StoreMark.IsIn(dir) }
	for dir := path; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if isOfNode(dir) {
			return dir
		}
	}

	for _, dir := range []string{dataDir, datadir.BlobDir(dataDir)} {
		if isOfNode(dir) && disk.SameFileSystem(path, dir) {
			return dir
		}
	}

	return ""
}

// nearestExisting resolves the symbolic links in an absolute path. If the path doesn't exist yet, it returns the
// directory in which the path would be created.
func nearestExisting(path string) (string, error) {
	resolved, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nearestExisting(filepath.Dir(path))
	}
	return resolved, err
}

// findMount returns the innermost mount that contains dir. A later mount hides an earlier one at the same place.
func findMount(mounts, dir string) (mountPoint, fileSystem string) {
	unescape := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

	mountPoint = "/"
	for line := range strings.Lines(mounts) {
		fields := strings.Split(line, " ")
		if len(fields) < 3 {
			continue
		}

		candidate := unescape.Replace(fields[1])
		if strings.HasPrefix(dir+"/", candidate+"/") && len(candidate) >= len(mountPoint) {
			mountPoint = candidate
			fileSystem = fields[2]
		}
	}

	return mountPoint, fileSystem
}
