package provision

import (
	"os"
	"os/user"
	"path/filepath"
	"testing"

	"pier/cmd/pier/config"
)

// unprivilegedPlan returns a plan for a service that doesn't run as root, and a directory that the service can enter.
func unprivilegedPlan(t *testing.T) (*plan, string) {
	dir, err := os.MkdirTemp("/tmp", "pier-access-") // The parents of t.TempDir are private.
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	must(t, os.Chmod(dir, 0o755))

	p := &plan{cfg: config.Config{DataDir: "/pier-data"}}
	if os.Geteuid() == 0 {
		p.Service.User = &user.User{Uid: "65534", Gid: "65534"}
	}

	return p, dir
}

func TestFilesThatTheServiceCannotReadAreRefused(t *testing.T) {
	for _, setting := range fileSettings {
		t.Run(setting, func(t *testing.T) {
			p, dir := unprivilegedPlan(t)
			file := filepath.Join(dir, "file")
			p.values = config.Values{setting: file}

			must(t, os.WriteFile(file, nil, 0))
			wantError(t, p.checkAccess(t.Context()), "can't read "+file)

			must(t, os.Chmod(file, 0o644))
			must(t, p.checkAccess(t.Context()))

			p.Service.readProperties("PrivateTmp=yes\n")
			wantError(t, p.checkAccess(t.Context()), "can't see")

			p.Service.readProperties("BindReadOnlyPaths=" + dir + ":" + dir + ":rbind\n")
			must(t, p.checkAccess(t.Context()))
		})
	}
}

func TestDataBelowAPrivateDirectoryIsRefused(t *testing.T) {
	p, dir := unprivilegedPlan(t)
	must(t, os.Mkdir(filepath.Join(dir, "private"), 0o600))

	p.cfg.DataDir = filepath.Join(dir, "private", "disk", "pier")
	wantError(t, p.checkAccess(t.Context()), "can't reach")
}

func TestWritableDirectoriesFollowLinks(t *testing.T) {
	target := t.TempDir()
	link := filepath.Join(t.TempDir(), "pier")
	must(t, os.Symlink(target, link))
	must(t, os.Symlink(t.TempDir(), filepath.Join(target, "elsewhere")))

	var service Service
	service.readProperties("LoadState=loaded\nReadWritePaths=-" + link)

	must(t, service.checkDirectories(config.Config{DataDir: link, BlobDir: target + "/new"}))
	wantError(t, service.checkDirectories(config.Config{DataDir: link + "/elsewhere"}), "may not write")
}
