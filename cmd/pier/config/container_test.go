package config

import (
	"strings"
	"testing"
)

func TestFirstUserCommandNamesTheDockerContainer(t *testing.T) {
	id := "0123456789ab" + strings.Repeat("c", 52)
	mount := func(source string) string {
		return "612 590 254:0 " + source + " /etc/hostname rw,relatime - ext4 /dev/vda rw\n"
	}
	docker := mount("/var/lib/docker/containers/" + id + "/hostname")
	podman := mount("/containers/overlay-containers/" + id + "/userdata/hostname")

	const plain = "pier user add admin"
	for name, x := range map[string]struct {
		mounts      string
		isPierImage bool
		want        string
	}{
		"Docker":        {docker, true, "docker exec -it 0123456789ab " + plain},
		"another image": {docker, false, plain},
		"Podman":        {podman, true, plain},
		"no container":  {"", false, plain},
	} {
		if got := firstUserCommand(x.mounts, x.isPierImage); got != x.want {
			t.Errorf("%s: the command = %q, want %q", name, got, x.want)
		}
	}
}
