package fsm

import (
	"testing"

	"pier/internal/oci"
)

func TestWhichWaitingCommandsMayChangeATag(t *testing.T) {
	put := func(repo oci.Repo, tags ...oci.Tag) PutManifest { return PutManifest{Repo: repo, Tags: tags} }

	for _, c := range []struct {
		cmd       Command
		tag, list bool // whether the command may change app:v1, and the listings of app
	}{
		{put("app", "v2", "v1"), true, true},
		{put("app", "v2"), false, true},
		{put("other", "v1"), false, false},
		{Audited{Command: Guarded{Command: put("app", "v1")}}, true, true},
		{ImportManifest{Put: put("app", "v1")}, true, true},
		{CopyManifest{Put: put("app", "v1")}, true, true},
		{Attach{Put: put("app")}, false, true},
		{AttachResult{Attach: Attach{Put: put("app")}}, false, true},
		{DeleteTags{Repo: "app", Tags: []TagAt{{Tag: "v1"}}}, true, true},
		{DeleteTags{Repo: "app", Tags: []TagAt{{Tag: "v2"}}}, false, true},
		{Restricted{Command: Purge{Repo: "app"}}, true, true},
		{DeleteManifest{Repo: "other"}, false, false},
		{RenameRepository{Repo: "other", To: "app"}, true, true},
		{RestoreRepository{Repo: "other", As: "app"}, true, true},
		{UndeleteManifest{Restore: RestoreManifest{Repo: "app"}}, true, true},
		{UndeleteTags{Repo: "other"}, false, false},
		{LinkBlob{Repo: "app"}, false, false},
		{BootNode{}, false, false},
		{Audited{}, false, false},
	} {
		data, err := Encode(CommandID{}, c.cmd)
		succeed(t, err)

		if tag, list := MayChangeTags(data, "app", "v1"), MayChangeTags(data, "app", ""); tag != c.tag || list != c.list {
			t.Errorf("%T%+v may change the tag: %t, and the listings: %t, want %t and %t",
				c.cmd, c.cmd, tag, list, c.tag, c.list)
		}
	}
}
