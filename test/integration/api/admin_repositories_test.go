package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"pier/api/client"
	"pier/fsm"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/tier"
)

// The pusher chooses an image's platform names. They must not inject lines into a terminal, and a huge index must not
// keep a node busy.
func TestPlatformNamesAreSanitizedAndBounded(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		d, _ := f.PushImage(f.Nodes[0], "a", "image", "")
		index := `{"mediaType":"x/y","manifests":[{"digest":"` + d.String() + `",` +
			`"platform":{"os":"linux\nv2 root","architecture":"amd64"}}],` +
			`"padding":"%*s"}`
		f.Want(f.Do("PUT", "/v2/a/manifests/small", fmt.Appendf(nil, index, 1, ""), "Content-Type: x/y"), 201, "")
		f.Want(f.Do("PUT", "/v2/a/manifests/large", fmt.Appendf(nil, index, 1<<17, ""), "Content-Type: x/y"), 201, "")

		var got client.Tags
		if err := json.Unmarshal(f.Want(f.Do("GET", "/api/v1/tags?repository=a&platforms=true", nil), 200, "").Content,
			&got); err != nil {
			t.Fatal(err)
		}

		for i, want := range [][]string{nil, {"linux v2 root/amd64"}} {
			if !slices.Equal(got.Tags[i].Platforms, want) {
				t.Errorf("platforms of the tag %s = %q, want %q", got.Tags[i].Name, got.Tags[i].Platforms, want)
			}
		}
	})
}

// An index can name any blob as its config. The tag list must not reveal the content of a blob in another repository.
func TestPlatformsRevealNoBlobOfAnotherRepository(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		hidden := f.PushBlob(f.Nodes[0], "hidden", []byte(`{"os":"secret"}`))
		index := fmt.Appendf(nil, `{"schemaVersion":2,"config":{"digest":%q,"size":1}}`, hidden)
		f.Want(f.Do("PUT", "/v2/a/manifests/1", index, "Content-Type: "+oci.TypeOCIIndex), 201, "")
		body := f.Want(f.Do("GET", "/api/v1/tags?repository=a&platforms=true", nil), 200, "").Content
		if bytes.Contains(body, []byte("secret")) {
			t.Errorf("tag list = %s, want nothing from the other repository's blob in it", body)
		}
	})
}

// Some layers, such as the empty one, are in most repositories. /why returns at most one page of reasons for them.
func TestWhyIsCheapForACommonBlob(t *testing.T) {
	tier.Full(t)

	bubble.Test(t, func(t *testing.T) {
		f := apitest.New(t, 1, nil)
		common := f.PushBlob(f.Nodes[0], "a", []byte("common"))
		for i := range 1100 {
			f.Propose(fsm.MountBlob{Repo: oci.Repo(fmt.Sprint("b", i)), Digest: common})
		}
		var got []client.Reason
		body := f.Want(f.Do("GET", "/api/v1/why?digest="+common.String(), nil), 200, "").Content
		if err := json.Unmarshal(body, &got); err != nil || len(got) != 1000 {
			t.Errorf("/why returned %d reasons (error: %v), want 1000", len(got), err)
		}
	})
}
