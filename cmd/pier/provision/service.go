package provision

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strconv"
	"strings"

	"pier/cmd/pier/config"
	"pier/internal/disk"
	"pier/internal/shell"
)

// Service describes how a node runs on this machine. With the zero value, the current user starts the node by hand.
type Service struct {
	// Systemctl runs systemctl and returns its output. It is nil if systemd doesn't run the node.
	Systemctl func(ctx context.Context, args ...string) (string, error)
	// Writable lists the directories to which the systemd unit may write.
	Writable []string
	// Hidden lists the directories that the unit's sandbox hides, and Bound the paths that it mounts nevertheless.
	Hidden, Bound []string
	// Groups lists the groups that the unit gives to the node, in addition to those of User.
	Groups []string
	// RuntimeDir is a directory that exists only while the unit runs. It is empty if there is none.
	RuntimeDir string
	// User is the account under which the node runs. It is nil for the current user.
	User *user.User
	// Program is the binary that the systemd unit runs. It is empty if there is no unit.
	Program string
	// KeepalivedFile is the configuration file of the keepalived service. If it is empty, `pier init` writes
	// keepalived.conf beside the node's configuration file.
	KeepalivedFile string
}

// FindService looks for the user and the systemd unit that the package installs. Both apply only to the configuration
// file config.ServiceFile, and FindService fails if a user other than root asks for that file.
func FindService(ctx context.Context, file string) (Service, error) {
	if file != config.ServiceFile {
		return Service{}, nil
	}
	if os.Geteuid() != 0 {
		return Service{}, errors.New("only root can set up the service; use sudo, " +
			"or choose your own paths with --config and --data-dir")
	}

	service := Service{KeepalivedFile: "/etc/keepalived/keepalived.conf"}
	if account, err := user.Lookup("pier"); err == nil {
		service.User = account
	}

	// Without systemd, the command fails and prints no properties.
	properties, _ := systemctl(ctx, "show", "pier")
	service.readProperties(properties)

	return service, nil
}

// readProperties fills in what the output of `systemctl show` says about the unit.
func (s *Service) readProperties(output string) {
	s.Writable = []string{DataDir}

	for line := range strings.Lines(output) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		if value != "" && value != "no" {
			s.readProperty(name, value)
		}
	}
}

// readProperty records a property of the unit that is neither empty nor turned off.
func (s *Service) readProperty(name, value string) {
	switch name {
	case "LoadState":
		if value == "loaded" {
			s.Systemctl = systemctl
		}
	case "ExecStart":
		s.Program, _, _ = strings.Cut(strings.TrimPrefix(value, "{ path="), " ;")
	case "RuntimeDirectory":
		s.RuntimeDir = "/run/" + strings.Fields(value)[0]
	case "SupplementaryGroups":
		s.Groups = strings.Fields(value)
	case "PrivateTmp":
		s.Hidden = append(s.Hidden, "/tmp", "/var/tmp")
	case "ProtectHome":
		if value != "read-only" {
			s.Hidden = append(s.Hidden, "/home", "/root", "/run/user")
		}
	case "ReadWritePaths":
		s.Writable = append(s.Writable, pathsIn(value)...)
	case "BindPaths", "BindReadOnlyPaths":
		s.Bound = append(s.Bound, pathsIn(value)...)
	}
}

// pathsIn returns the paths in the value of a property, without their prefixes and options.
func pathsIn(value string) []string {
	var paths []string
	for field := range strings.FieldsSeq(value) {
		path, _, _ := strings.Cut(strings.TrimLeft(field, "-+"), ":")
		paths = append(paths, path)
	}

	return paths
}

func systemctl(ctx context.Context, args ...string) (string, error) {
	output, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput()
	return string(output), err
}

// start enables and starts the unit. If restart is true, it also restarts the running node.
func (s Service) start(ctx context.Context, restart bool) error {
	if restart {
		return s.control(ctx, "pier", "restart pier", "enable pier")
	}

	return s.control(ctx, "pier", "enable --now pier")
}

// control runs systemctl commands that concern a unit, and stops at the first failure.
func (s Service) control(ctx context.Context, unit string, commands ...string) error {
	for _, command := range commands {
		if output, err := s.Systemctl(ctx, strings.Fields(command)...); err != nil {
			return fmt.Errorf("systemctl %s: %w\n%s`journalctl -u %s` shows the service's log; "+
				"fix the cause, and run this command again to continue", command, err, output, unit)
		}
	}

	return nil
}

// startCommand returns the command line with which the user can start the node.
func (s Service) startCommand(file string) string {
	switch {
	case s.Systemctl != nil:
		return "systemctl enable --now pier"
	case s.User != nil:
		return shell.Join("runuser", "-u", s.User.Username, "--", "pier", "serve", "--config", file)
	}

	return "pier serve --config " + shell.Quote(file)
}

// directories returns the directories to which a node writes.
func directories(cfg config.Config) []string {
	if cfg.BlobDir == "" {
		return []string{cfg.DataDir}
	}
	return []string{cfg.DataDir, cfg.BlobDir}
}

// checkDirectories returns an error if the service couldn't write to the node's directories.
func (s Service) checkDirectories(cfg config.Config) error {
	for _, dir := range directories(cfg) {
		if s.Systemctl != nil && !isInAny(s.Writable, dir) {
			return fmt.Errorf("the service may not write to %s; mount the disk at %s instead, or add these lines with "+
				"`systemctl edit pier`; then run this command again:\n\n"+
				"[Unit]\nRequiresMountsFor=%[1]s\n[Service]\nReadWritePaths=%[1]s", dir, DataDir)
		}

		if s.needsOwner(dir) && !isEmpty(dir) {
			return fmt.Errorf("%s has files, and doesn't belong to the user %s; choose an empty directory, "+
				"or run `chown -R %s` if the files are Pier's", dir, s.User.Username, shell.Join(s.User.Username+":", dir))
		}
	}

	return nil
}

// needsOwner reports whether dir has yet to be given to the service's user. It follows a symbolic link.
func (s Service) needsOwner(dir string) bool {
	return s.User != nil && strconv.Itoa(disk.Owner(dir+"/.")) != s.User.Uid
}

// isEmpty reports whether a directory is missing, or has no more in it than a new file system has.
func isEmpty(dir string) bool {
	entries, _ := os.ReadDir(dir)
	return !slices.ContainsFunc(entries, func(entry os.DirEntry) bool { return entry.Name() != "lost+found" })
}

// createDirectories creates the node's directories for the service's user. datadir.Open then gives each new file to
// the owner of its directory.
func (s Service) createDirectories(cfg config.Config) error {
	for _, dir := range directories(cfg) {
		if !s.needsOwner(dir) {
			continue
		}

		if err := disk.CreatePublicDir(dir); err != nil {
			return err
		}

		uid := int(numericID(s.User.Uid))
		gid := int(numericID(s.User.Gid))
		if err := errors.Join(os.Chmod(dir, 0o700), os.Chown(dir, uid, gid)); err != nil {
			return err
		}
	}

	return nil
}
