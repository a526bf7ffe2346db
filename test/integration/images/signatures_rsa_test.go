package images_test

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"slices"
	"sync"
	"testing"

	"pier/api/client"
	"pier/test/kit/apitest"
	"pier/test/kit/cosign"
	"pier/test/kit/tier"
)

var rsaKey = sync.OnceValue(cosign.NewRSAKey)

func TestRSAKeysSign(t *testing.T) {
	withSigner(t, 1, func(f signing) {
		keys := []string{f.release.Public(), rsaKey().Public()}
		f.Want(f.Admin(client.SetSigner.Path, client.Signer{Name: "release", Keys: keys}), 200, "")

		for _, sign := range signatureFormats {
			signed, unsigned := f.push(apitest.Runnable("")), f.push(apitest.Runnable(""))
			f.push(sign(rsaKey(), signed))
			f.push(sign(rsaKey(), signed).AttachedTo(unsigned))

			f.pull(signed, 200)
			f.pull(unsigned, 403)
		}
	})
}

// Each invalid signature is tried with each key, and RSA is slow. The search must end when the budget is used up, and
// must not remember that as a result.
func TestInvalidRSASignaturesUseUpTheBudget(t *testing.T) {
	tier.Full(t)

	withSigner(t, 1, func(f signing) {
		tenKeys := slices.Repeat([]string{cosign.NewRSAKey().Public()}, 10)
		tenKeys[0] = rsaKey().Public()

		var names []string
		for i := range 4 {
			names = append(names, fmt.Sprint("rsa", i))
			f.Want(f.Admin(client.AddSigner.Path, client.Signer{Name: names[i], Keys: tenKeys}), 200, "")
		}
		f.setPolicy(client.Policy{Signers: names})

		pushWithJunk := func(count int) any {
			d := f.push(apitest.Runnable(""))
			signature := rsaKey().SignWithTag(d)

			for range count {
				value := make([]byte, 2048/8)
				_, _ = rand.Read(value[1:]) // The leading zero keeps the value below the modulus.

				junk := signature.Manifest.Layers[0]
				junk.Annotations = map[string]string{
					"dev.cosignproject.cosign/signature": base64.StdEncoding.EncodeToString(value),
				}
				signature.Manifest.Layers = append(signature.Manifest.Layers, junk)
			}

			f.push(signature)
			return d
		}

		// The budget pays for three of the four signers, and the second pull finds those results in the cache.
		path := fmt.Sprint(prodManifests, pushWithJunk(99))
		f.wantBodyContains(f.Do("GET", path, nil, f.As("kubelet")), "is not signed by rsa3 (")
		f.Want(f.Do("GET", path, nil, f.As("kubelet")), 200, "")

		f.pull(pushWithJunk(1000), 403)
	})
}
