package provision

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"pier/internal/shell"
)

// checkAccess returns an error if the node couldn't read its files or reach its directories. `pier init` runs as root
// and outside the unit's sandbox, so it would otherwise restart a working node with settings that can't work.
func (p *plan) checkAccess(ctx context.Context) error {
	files := []string{p.File, p.cfg.ClusterSecretFile, p.cfg.Access.AdminPasswordFile}
	for _, name := range fileSettings {
		files = append(files, p.values[name])
	}
	files = slices.DeleteFunc(files, func(file string) bool { return file == "" })

	for _, path := range slices.Concat(files, directories(p.cfg)) {
		target := resolve(path)
		if p.Service.hides(target) {
			return fmt.Errorf("the service can't see %s, because systemd hides home directories and temporary files "+
				"from it; choose another place, and run this command again", target)
		}

		parent := nearestExisting(filepath.Dir(target))
		if p.Service.isDenied(ctx, "-x", parent) {
			return fmt.Errorf("the service can't reach %s; let its user enter %s and the directories above it, "+
				"and run this command again", path, parent)
		}
	}

	for _, file := range files {
		if exists(file) && p.Service.isDenied(ctx, "-r", file) {
			return fmt.Errorf("the service can't read %s; give its user access, as with "+
				"`chgrp pier %s && chmod g+r %[2]s`, and run this command again", file, shell.Quote(file))
		}
	}

	return nil
}

// hides reports whether the unit's sandbox hides a path from the node.
func (s Service) hides(path string) bool { return isInAny(s.Hidden, path) && !isInAny(s.Bound, path) }

// isDenied reports whether the node's user lacks a permission, which is given as an operator of test(1). It asks in a
// process of that user, so that groups and access control lists count. It returns false if it can't find out.
func (s Service) isDenied(ctx context.Context, operator, path string) bool {
	cmd := exec.CommandContext(ctx, "test", operator, path)
	if s.User != nil {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.credential()}
	}

	exit, hasFailed := errors.AsType[*exec.ExitError](cmd.Run())
	return hasFailed && exit.ExitCode() == 1
}

// credential returns the user and the groups with which the node runs.
func (s Service) credential() *syscall.Credential {
	credential := &syscall.Credential{Uid: numericID(s.User.Uid), Gid: numericID(s.User.Gid)}

	groups, _ := s.User.GroupIds()
	for _, nameOrID := range slices.Concat(groups, s.Groups) {
		if group, err := user.LookupGroup(nameOrID); err == nil {
			nameOrID = group.Gid
		}
		credential.Groups = append(credential.Groups, numericID(nameOrID))
	}

	return credential
}

// numericID parses the ID of a user or a group. IDs are numbers on all systems that Pier supports.
func numericID(id string) uint32 {
	number, _ := strconv.ParseUint(id, 10, 32)
	return uint32(number)
}

// isInAny reports whether a path is one of the directories, or lies below one. Like systemd, it follows symbolic links.
func isInAny(dirs []string, path string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool {
		relative, err := filepath.Rel(resolve(dir), resolve(path))
		return err == nil && filepath.IsLocal(relative)
	})
}

// resolve follows the symbolic links in a path, whose last elements need not exist.
func resolve(path string) string {
	existing := nearestExisting(path)
	target, err := filepath.EvalSymlinks(existing)
	if err != nil {
		return path
	}

	rest, _ := filepath.Rel(existing, path)
	return filepath.Join(target, rest)
}

// nearestExisting returns the path if it exists, and otherwise the closest directory above it that does.
func nearestExisting(path string) string {
	for !exists(path) && path != filepath.Dir(path) {
		path = filepath.Dir(path)
	}

	return path
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}
