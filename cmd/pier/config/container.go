package config

import (
	"os"
	"regexp"
)

// ImageVariable is set by Pier's container images. Other containers may be machines whose root file system lasts. The
// name doesn't begin with PIER_, because earlier versions refuse such variables if they don't know them.
const ImageVariable = "IN_PIER_IMAGE"

// dockerHostnameMount matches the line of /proc/self/mountinfo for the host name file that Docker keeps for each
// container. It captures the short form of the container's ID.
var dockerHostnameMount = regexp.MustCompile(`/containers/([0-9a-f]{12})[0-9a-f]{52}/hostname /etc/hostname `)

// FirstUserCommand returns the command that adds the first user on this node's machine. In a Docker container, the
// command is meant for the container's host, because Pier's image has no shell.
func FirstUserCommand() string {
	mounts, _ := os.ReadFile("/proc/self/mountinfo") // Only Linux has this file.
	return firstUserCommand(string(mounts), os.Getenv(ImageVariable) != "")
}

func firstUserCommand(mounts string, isPierImage bool) string {
	const command = "pier user add admin"

	// The host name can't identify the container, because --hostname replaces it.
	match := dockerHostnameMount.FindStringSubmatch(mounts)
	if match == nil || !isPierImage {
		return command
	}

	return "docker exec -it " + match[1] + " " + command
}
