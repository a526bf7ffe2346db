package images_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/api/client"
	"pier/fsm"
	"pier/images"
	"pier/images/propose"
	"pier/internal/model"
	"pier/internal/oci"
	"pier/test/kit/apitest"
	"pier/test/kit/bubble"
	"pier/test/kit/cosign"
	"pier/test/kit/image"
	"pier/test/kit/tier"
)

// signing is a registry with a policy: images in prod/** need a signature of the signer release.
type signing struct {
	*apitest.Fixture
	release cosign.Key
}

const prodManifests = "/v2/prod/app/manifests/"

// withSigner runs a test against a registry whose policy requires signatures in prod/**.
func withSigner(t *testing.T, nodes int, test func(f signing)) {
	bubble.Test(t, func(t *testing.T) {
		f := signing{Fixture: apitest.WithPages(t, nodes, nil)}
		f.User("root")
		f.User("ci", "push:**", "delete:**")
		f.User("kubelet", "pull:**")
		f.release = f.AddSigner("release")
		f.setPolicy(client.Policy{Signers: []string{"release"}})
		test(f)
	})
}

func (f signing) setPolicy(p client.Policy) {
	f.Helper()
	p.Pattern = "prod/**"
	f.Want(f.Admin(client.SetPolicy.Path, p), 200, "")
}

func (f signing) push(a cosign.Artifact) digest.Digest {
	f.Helper()
	return f.PushArtifact("prod/app", a, f.As("ci"))
}

// pushIndex pushes an index of manifests. The subject may be empty.
func (f signing) pushIndex(tag string, subject digest.Digest, parts ...digest.Digest) digest.Digest {
	f.Helper()

	index := image.Index{Annotations: image.Note(tag)}
	if subject != "" {
		index.Subject = &v1.Descriptor{Digest: subject}
	}
	for _, part := range parts {
		index.Manifests = append(index.Manifests, f.Describe("prod/app", part))
	}

	built := index.Build()
	f.Want(f.Do("PUT", prodManifests+cmp.Or(tag, built.Digest.String()), built.Body, f.As("ci")), 201, "")
	return built.Digest
}

// pull sends HEAD and GET for a manifest to the last node as a pull-only user, and checks the status.
func (f signing) pull(ref any, status int) apitest.Answer {
	f.Helper()
	var got apitest.Answer
	for _, method := range []string{"HEAD", "GET"} {
		got = f.DoOn(f.Nodes[len(f.Nodes)-1], method, fmt.Sprint(prodManifests, ref), nil, f.As("kubelet"))
		if got.StatusCode != status {
			f.Fatalf("%s of the manifest %s = %d %s, want status %d", method, ref, got.StatusCode, got.Content, status)
		}
	}
	return got
}

// wantBodyContains checks that a response body contains the text.
func (f signing) wantBodyContains(a apitest.Answer, text string) {
	f.Helper()
	if !strings.Contains(string(a.Content), text) {
		f.Errorf("the response body doesn't contain %q: %.500s", text, a.Content)
	}
}

var signatureFormats = map[string]func(cosign.Key, digest.Digest) cosign.Artifact{
	"referrer": cosign.Key.Sign, "tag": cosign.Key.SignWithTag, "referrer of cosign 2": cosign.Key.SignWithReferrer,
}

func TestOnlySignedImagesArePulled(t *testing.T) {
	for name, sign := range signatureFormats {
		t.Run(name, func(t *testing.T) {
			withSigner(t, 2, func(f signing) {
				d := f.push(apitest.Runnable("1"))
				f.wantBodyContains(f.pull("1", 403), "prod/app:1 is not signed by release (policy prod/**)")
				f.pull(d, 403)
				f.Want(f.Do("GET", prodManifests+"1", nil, f.As("kubelet"), "If-None-Match: *"), 403, "DENIED")
				f.wantBodyContains(f.DoOn(f.Nodes[1], "GET", "/metrics", nil, f.As("kubelet")), "pier_unsigned_refused_total 4")

				// Request a pull-only token, as cosign does to read an image before signing it.
				token := "Authorization: Bearer " + f.Token(f.Nodes[0], "ci", "repository:prod/app:pull")
				got := f.Want(f.Do("GET", prodManifests+"1", nil, token), 200, "")
				if !strings.Contains(got.Header.Get("Warning"), "not signed by release") {
					f.Errorf("the Warning header = %q, want it to say that the image is not signed by release",
						got.Header.Get("Warning"))
				}
				f.Nodes[1].Log.Lag()
				signature := sign(f.release, d)
				f.push(signature)
				f.pull(d, 200)
				f.pull("1", 200)
				f.pull(signature.Digest(), 200)
				f.pull(cmp.Or(signature.Tag, signature.Digest().String()), 200)

				f.Nodes[1].Log.SetAlone(true)
				f.pull(d, 200)
				f.Nodes[1].Log.SetAlone(false)
				f.Want(f.Do("DELETE", prodManifests+signature.Digest().String(), nil, f.As("ci")), 202, "")
				f.pull("1", 403)
				f.Nodes[1].Log.SetAlone(true)
				f.pull(d, 503)
			})
		})
	}
}

func TestEachSignerMustSignWithACurrentKey(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		checked, next := f.AddSigner("checked"), cosign.NewKey()
		f.setPolicy(client.Policy{Signers: []string{"release", "checked"}})
		d := f.push(apitest.Runnable("1"))
		f.push(f.release.SignWithTag(d))
		f.wantBodyContains(f.pull("1", 403), "not signed by checked (")
		f.push(checked.Sign(d))
		f.pull("1", 200)
		setKeys := func(keys ...string) {
			f.Want(f.Admin(client.SetSigner.Path, client.Signer{Name: "checked", Keys: keys}), 200, "")
		}
		setKeys(next.Public(), checked.Public())
		f.pull("1", 200)
		setKeys(next.Public())
		f.pull("1", 403)
		f.push(next.Sign(d))
		f.pull("1", 200)

		f.Want(f.Admin(client.RemoveSigner.Path, client.NameRequest{Name: "checked"}), 409, "CONFLICT")
		f.Propose(fsm.DeleteDocument{Kind: fsm.KindSigner, Name: "checked"})
		f.pull("1", 403)
		f.wantBodyContains(f.Do("GET", client.Prefix+client.Diagnose.Path, nil, f.As("root")),
			"its signer checked doesn't exist")

		f.PushArtifact("dev/app", apitest.Runnable("1"), f.As("ci"))
		f.Want(f.Do("GET", "/v2/dev/app/manifests/1", nil, f.As("kubelet")), 200, "")
	})
}

func TestSignedIndexCoversItsPlatforms(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		platform := f.push(apitest.Runnable(""))
		inner := f.pushIndex("", "", platform)
		outer := f.pushIndex("1", "", inner)
		f.pushIndex("newer", "", platform)
		f.pull(platform, 403)
		f.push(f.release.Sign(outer))
		for _, d := range []digest.Digest{outer, inner, platform} {
			f.pull(d, 200)
		}
		f.pull("newer", 403)
	})
}

// attack tries to bypass the signature policy, and returns the tag or digest that the registry must refuse to serve.
// The argument signed is an image that has valid signatures in both cosign formats.
type attack func(f signing, signed digest.Digest) any

// disguisedAsAttachment returns an attack that disguises a runnable image as an attachment.
func disguisedAsAttachment(change func(a *cosign.Artifact, signed digest.Digest)) attack {
	return func(f signing, signed digest.Digest) any {
		a := apitest.Runnable("").AttachedTo(signed)
		change(&a, signed)
		d := f.push(a)
		f.pull(cmp.Or(a.Tag, d.String()), 403)
		return d
	}
}

var attacks = map[string]attack{
	"signatures of another image": func(f signing, signed digest.Digest) any {
		d := f.push(apitest.Runnable(""))
		f.push(f.release.Sign(signed).AttachedTo(d))
		f.push(f.release.SignWithTag(signed).AttachedTo(d))
		return d
	},
	"the signature's manifest under the tag for another image": func(f signing, signed digest.Digest) any {
		d, a := f.push(apitest.Runnable("")), f.release.SignWithTag(signed)
		f.push(a)
		f.pull(signed, 200)
		f.push(a.AttachedTo(d))
		return d
	},
	"another key": func(f signing, _ digest.Digest) any {
		d := f.push(apitest.Runnable(""))
		f.push(f.AddSigner("other").Sign(d))
		f.push(cosign.NewKey().SignWithTag(d))
		return d
	},
	"an attestation": func(f signing, _ digest.Digest) any {
		d := f.push(apitest.Runnable(""))
		f.pull(f.push(f.release.Attest(d, "https://cyclonedx.org/bom")), 200)
		return d
	},
	"an image with a subject": disguisedAsAttachment(func(*cosign.Artifact, digest.Digest) {}),
	"an image with the tag of an attachment": disguisedAsAttachment(func(a *cosign.Artifact, signed digest.Digest) {
		a.Tag, a.Manifest.Subject = "sha256-"+signed.Encoded()+".att", nil
	}),
	"an image with the media types of a signature": disguisedAsAttachment(func(a *cosign.Artifact, _ digest.Digest) {
		a.Manifest.Config.MediaType = v1.MediaTypeEmptyJSON
		a.Manifest.Layers[0].MediaType = "application/vnd.dev.cosign.simplesigning.v1+json"
	}),
	"an archive that begins with a brace": disguisedAsAttachment(func(a *cosign.Artifact, signed digest.Digest) {
		*a = cosign.New(v1.MediaTypeImageConfig, []byte("{}"), "application/json", []byte("{}\x00")).AttachedTo(signed)
	}),
	"an artifact with a subject under an ordinary tag": func(f signing, signed digest.Digest) any {
		note := cosign.New(v1.MediaTypeEmptyJSON, []byte("{}"), "text/plain", []byte("a note")).AttachedTo(signed)
		note.Tag = "note"
		f.pull(f.push(note), 200)
		return "note"
	},
	"an unsigned index of signed images": func(f signing, signed digest.Digest) any {
		return f.pushIndex("", "", signed)
	},
	"the same index as an attachment": func(f signing, signed digest.Digest) any {
		list := "sha256-" + signed.Encoded()
		f.pushIndex(list, "", f.push(f.release.Sign(signed)))
		f.pull(list, 200)
		f.pushIndex(list, "", signed)
		f.pull(list, 403)
		return f.pushIndex("", signed, signed)
	},
	"an attached index that embeds a deleted image": func(f signing, signed digest.Digest) any {
		embedded := apitest.Runnable("").AttachedTo(signed)
		entry := f.Describe("prod/app", f.push(embedded))
		entry.Data = embedded.Body()

		index := image.Index{Manifests: []v1.Descriptor{entry}, Subject: &v1.Descriptor{Digest: signed}}.Build()
		f.Want(f.Do("PUT", prodManifests+index.Digest.String(), index.Body, f.As("ci")), 201, "")
		f.Propose(fsm.DeleteManifest{Repo: "prod/app", Digest: entry.Digest})
		return index.Digest
	},
	// containerd doesn't ask for an entry that it has in its own store, where any artifact's layer can have put it.
	"an attached index with a missing entry": func(f signing, signed digest.Digest) any {
		entry := f.push(apitest.Runnable("").AttachedTo(signed))
		index := f.pushIndex("", signed, entry)
		f.Propose(fsm.DeleteManifest{Repo: "prod/app", Digest: entry})
		return index
	},
	"1,000 junk signatures": func(f signing, _ digest.Digest) any {
		d := f.push(apitest.Runnable(""))
		a, junk := f.release.SignWithTag(d), cosign.NewKey()
		for range 1000 { // The junk hides the valid signature, which proves that only a limited number are read.
			a.Manifest.Layers = append(a.Manifest.Layers, junk.SignWithTag(d).Manifest.Layers...)
		}
		f.push(a)
		return d
	},
}

func TestAttacksCannotBypassTheSignaturePolicy(t *testing.T) {
	tier.Full(t)

	for name, attack := range attacks {
		t.Run(name, func(t *testing.T) {
			withSigner(t, 1, func(f signing) {
				signed := f.push(apitest.Runnable("1"))
				f.push(f.release.Sign(signed))
				f.push(f.release.SignWithTag(signed))
				f.pull(signed, 200)
				f.pull(attack(f, signed), 403)
			})
		})
	}
}

func TestAttachmentsCannotBorrowLayersOrStartCommands(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		runnable := apitest.Runnable("1")
		subject := f.push(runnable)
		layer := []byte(`{"a":1}`)
		attachment := func(configType, config string) cosign.Artifact {
			return cosign.New(configType, []byte(config), "application/vnd.in-toto+json", layer).AttachedTo(subject)
		}

		const rootFS = `"rootfs":{"type":"layers","diff_ids":[%q]}`
		own := fmt.Sprintf(rootFS, digest.FromBytes(layer))
		borrowed := fmt.Sprintf(rootFS, runnable.Manifest.Layers[0].Digest)

		// Attachments shaped like those of cosign 2, BuildKit and notation must be served without a signature.
		f.pull(f.push(attachment(v1.MediaTypeImageConfig, `{"os":"","history":[{}],"config":{},`+own+`}`)), 200)
		f.pull(f.push(attachment(v1.MediaTypeImageConfig, `{"os":"unknown","config":{},`+own+`}`)), 200)
		f.pull(f.push(attachment("application/vnd.cncf.notary.signature", `{}`)), 200)

		for _, config := range []string{
			`{` + borrowed + `}`,
			`{` + borrowed + `} trailing text`,
			`{` + own + `,` + strings.Replace(borrowed, "rootfs", "RootFS", 1) + `}`,
			`{` + own + `,"config":{"Entrypoint":["/volume/sh"]}}`,
			`{` + own + `,"config":{"Cmd":"/volume/sh"}}`,
			`{` + own + `,"config":{"Env":["BASH_ENV=x"]}}`,
			`{` + own + `,"config":{"Healthcheck":{"Test":["CMD","/volume/sh"]}}}`,
		} {
			f.pull(f.push(attachment(v1.MediaTypeImageConfig, config)), 403)
			f.pull(f.push(attachment(v1.MediaTypeEmptyJSON, config)), 403)
		}

		lazy := attachment(v1.MediaTypeImageConfig, `{`+own+`}`)
		lazy.Manifest.Layers[0].Annotations = map[string]string{"containerd.io/snapshot/stargz/toc.digest": "x"}
		f.pull(f.push(lazy), 403)
	})
}

func TestAttachmentOfManyFilesIsServedAtOnce(t *testing.T) {
	tier.Full(t)

	withSigner(t, 1, func(f signing) {
		logs := cosign.New(v1.MediaTypeEmptyJSON, []byte("{}"), "text/plain", []byte("log"))
		for i := range 600 {
			layer := image.NewBlob("text/plain", fmt.Append(nil, "log ", i))
			logs.Manifest.Layers = append(logs.Manifest.Layers, layer.Descriptor)
			logs.Blobs[layer.Digest] = layer.Body
		}

		f.pull(f.push(logs.AttachedTo(digest.FromString("an image"))), 200)
	})
}

func TestBinaryAttachmentNeedsItsOwnSignature(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		signed := f.push(apitest.Runnable("1"))
		f.push(f.release.Sign(signed))

		const chartType = "application/vnd.cncf.helm.config.v1+json"
		chart := f.push(cosign.New(chartType, []byte("{}"), "chart", []byte("\x1f\x8b")).AttachedTo(signed))
		f.wantBodyContains(f.pull(chart, 403), "SOCI v1 indexes and other binary attachments need one; sign it with")

		f.push(f.release.Sign(chart))
		f.pull(chart, 200)
	})
}

func TestUnreadableSignatureMakesAPullUnavailableNotDenied(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		a := f.release.Sign(f.push(apitest.Runnable("1")))
		for d, content := range a.Blobs { // Link the blobs without storing their files on any node.
			f.Propose(fsm.LinkBlob{Repo: "prod/app", Digest: d, Size: int64(len(content)), Origin: f.Nodes[0].ID})
		}
		f.Propose(fsm.PutManifest{Repo: "prod/app", Digest: a.Digest(), MediaType: oci.TypeOCIManifest, Body: a.Body()})
		f.pull("1", 503)
		f.Want(f.Do("GET", prodManifests+"1", nil, f.As("ci")), 200, "")
		f.push(a)
		f.pull("1", 200)
	})
}

// behindLog is the log of a node that reaches a majority, but can't catch up with the leader.
type behindLog struct {
	propose.Log
	leader model.NodeID
}

func (l behindLog) Current(context.Context) error {
	return &images.BehindError{Leader: l.leader, Err: errors.New("a slow disk")}
}

func TestRelayedPullsNeedSignatures(t *testing.T) {
	withSigner(t, 2, func(f signing) {
		d, late := f.push(apitest.Runnable("1")), f.Nodes[1]
		late.Log.Lag()
		late.UseLog(behindLog{late.Log, f.Nodes[0].ID})
		f.wantBodyContains(f.pull("1", 403), "policy prod/**")
		f.pull(d, 403)
		f.Want(f.DoOn(late, "GET", prodManifests+"1", nil, f.As("ci")), 200, "")
		f.push(f.release.Sign(d))
		f.pull("1", 200)
		f.pull(d, 200)
	})
}

func TestSignedTagsAcceptOnlySignedImages(t *testing.T) {
	withSigner(t, 2, func(f signing) {
		f.setPolicy(client.Policy{SignedTags: []string{"v*", "s*"}})
		image := apitest.Runnable("candidate")
		d := f.push(image)
		f.Nodes[1].Log.Lag()

		tag := func(status int, code string) {
			f.Helper()
			put := func(ref string) {
				f.Want(f.DoOn(f.Nodes[1], "PUT", prodManifests+ref, image.Body(), f.As("ci")), status, code)
			}
			put("v1")
			put(d.String() + "?tag=other&tag=v2")

			in := client.SetTagsRequest{Repository: "prod/app", Digest: d.String(), Tags: []string{"v3"}}
			body, _ := json.Marshal(in)
			got := f.Do("POST", client.Prefix+client.SetTags.Path+"?repository=prod/app", body, f.As("ci"))
			if (got.StatusCode == 200) != (status == 201) {
				f.Fatalf("setting a tag through the admin API = %d %s, want success: %t",
					got.StatusCode, got.Content, status == 201)
			}
		}

		tag(403, "DENIED")

		f.push(f.release.SignWithTag(d)) // The signature's own tag matches s*, but needs no signature.
		tag(201, "")
		f.pull("v3", 200)
	})
}
