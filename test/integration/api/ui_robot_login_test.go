package api

import (
	"testing"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
)

func TestPagesShowTheLoginNameOfARobot(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.WithPages(t, 1, nil)
		f.User("root")
		f.Admin(client.AddRobot.Path, client.RobotRequest{Name: "ci", Login: new("robot-old")})

		node := f.Nodes[0]
		root := logIn(f, node, "root")
		f.See(node, "/-/access/ci", 200, root, "<code>robot-old</code>")
		f.See(node, "/-/inventory", 200, root, "<dt>Login name</dt>")
	})
}
