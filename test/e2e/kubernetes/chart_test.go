//go:build e2e

package kubernetes

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"pier/test/kit/image"
	"pier/test/kit/wait"
)

// The registry stays available while its pods are replaced and a Kubernetes node is drained. The test isn't parallel,
// because the other tests' pods need the drained node.
func TestRolloutAndDrainKeepTheRegistryAvailable(t *testing.T) {
	r := newRelease(t)
	r.deploy(3)

	r.connect().underLoad(func() {
		r.deploy(3, "--set=settings.token-ttl=10m")

		machine := r.get("pod/pier-0", ".spec.nodeName")
		t.Cleanup(func() { r.kubectl("uncordon", machine) })
		r.kubectl("drain", machine, "--pod-selector=test="+r.namespace, "--timeout", timeout.String())
		r.kubectl("uncordon", machine)
		r.awaitHealthy(3)
	})
}

// installCA is the template of a pod that runs `pier setup` on a machine. Its arguments are the machine, the
// image, the registry's address and the CA's fingerprint.
const installCA = `
apiVersion: v1
kind: Pod
metadata: {name: install-ca}
spec:
  nodeName: %q
  hostNetwork: true
  restartPolicy: Never
  securityContext: {runAsUser: 0}
  containers:
    - name: pier
      image: %q
      imagePullPolicy: IfNotPresent
      args: [setup, %q, --fingerprint, %q]
      volumeMounts: [{name: containerd, mountPath: /etc/containerd}, {name: pier, mountPath: /etc/pier}]
  volumes:
    - {name: containerd, hostPath: {path: /etc/containerd}}
    - {name: pier, hostPath: {path: /etc/pier, type: DirectoryOrCreate}}`

func TestKubeletPullsAnImageFromTheRegistry(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.deploy(3)
	wait.Until(t, timeout, "pier doctor finds no problem", func() error {
		_, err := r.tryKubectl("", "exec", "pier-0", "--", "pier", "doctor")
		return err
	})

	c := r.connect()
	emptyArchive := image.NewBlob(v1.MediaTypeImageLayer, make([]byte, 1024))
	config := fmt.Appendf(nil, `{"os":"linux","architecture":%q,"author":%q,"rootfs":{"type":"layers","diff_ids":[%q]}}`,
		r.get("node/"+r.machine, ".status.nodeInfo.architecture"), r.namespace, emptyArchive.Digest)
	must(t, c.push(image.NewBlob(v1.MediaTypeImageConfig, config), emptyArchive))

	var ca struct{ Fingerprint string }
	must(t, json.Unmarshal([]byte(r.pier("pier-0", "cluster ca --output=json")), &ca))
	r.kubectl("label", "namespace", r.namespace, "--overwrite", "pod-security.kubernetes.io/enforce=privileged")
	r.create(fmt.Sprintf(installCA, r.machine, r.image, c.address, ca.Fingerprint))
	r.await("pod/install-ca", "jsonpath={.status.phase}=Succeeded")

	r.kubectl("create", "secret", "docker-registry", "pull", "--docker-server="+c.address, "--docker-username=kubelet",
		"--docker-password="+r.pier("pier-0", "robot add kubelet --grant pull:app"))
	r.kubectl("run", "app", "--image="+c.address+"/app:0",
		fmt.Sprintf(`--overrides={"spec":{"nodeName":%q,"imagePullSecrets":[{"name":"pull"}]}}`, r.machine))

	// Wait for the pull event instead of a running pod, because the test image contains no program to start.
	wait.Until(t, timeout, "the kubelet pulls the image", func() error {
		events := r.kubectl("get", "events", "--field-selector=involvedObject.name=app")
		if !strings.Contains(events, "Successfully pulled") {
			return fmt.Errorf("want a successful pull among the pod's events:\n%s", events)
		}
		return nil
	})
}

// No image is lost if each pod's volume is replaced as soon as the PodDisruptionBudget allows an eviction. A low
// replication rate makes refilling a volume take over a minute, after which version 0.3.0 wrongly reported readiness.
func TestReplacingAllVolumesInTurnLosesNoImage(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.deploy(3, "--set=envFrom[0].configMapRef.name=slow,envFrom[0].configMapRef.optional=true")

	c := r.connect()
	for range 12 {
		must(t, c.pushRandom(384<<10))
	}
	r.awaitHealthy(3)
	r.kubectl("create", "configmap", "slow", "--from-literal=PIER_REPLICATION_RATE=50KiB")

	for _, pod := range []string{"pier-2", "pier-1", "pier-0"} {
		r.kubectl("delete", "pvc", "data-"+pod, "--wait=false")

		eviction := fmt.Sprintf(`{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":%q}}`, pod)
		path := "/api/v1/namespaces/" + r.namespace + "/pods/" + pod + "/eviction"
		_, err := r.tryKubectl(eviction, "create", "--raw", path, "--filename=-")
		must(t, err)

		r.await("pdb/pier", "jsonpath={.status.disruptionsAllowed}=1")

		// Expect two blobs for each image: its layer and its configuration.
		if got, want := r.countBlobs(pod), 2*len(c.layers); got != want {
			t.Fatalf("the disruption budget allowed the next eviction although %s has only %d of %d blobs", pod, got, want)
		}
	}

	c.pullAll()
}

func TestUpgradeAndRollbackKeepImages(t *testing.T) {
	t.Parallel()
	r := newRelease(t)

	commit, err := os.ReadFile("../upgrade/previous")
	must(t, err)

	previous := *r
	previous.image = requireEnv(t, "KUBE_OLD_IMAGE")
	previous.chart = filepath.Join(t.TempDir(), "pier.tgz")
	tree := strings.TrimSpace(string(commit)) + ":deploy/chart"
	_, err = run("", "git", "-C", root, "archive", "--prefix=pier/", "--output", previous.chart, tree)
	must(t, err)
	previous.deploy(3)

	r.connect().underLoad(func() {
		r.deploy(3)
		must(t, r.helm("rollback", "pier", "--wait"))
		r.awaitHealthy(3)
	})
}

func TestScalingUpAndDownKeepsImages(t *testing.T) {
	// This affinity lets five pods run on three machines.
	const anywhere = `--set-json=affinity={"podAntiAffinity":{"preferredDuringSchedulingIgnoredDuringExecution":[]}}`

	t.Parallel()
	r := newRelease(t)
	r.deploy(3, anywhere)

	err := r.apply(anywhere, "--set=replicas=1")
	if err == nil || !strings.Contains(err.Error(), "pier cluster leave") {
		t.Fatalf("scaling from 3 replicas to 1 = %v, want an error that mentions `pier cluster leave`", err)
	}

	c := r.connect()
	c.underLoad(func() {
		r.deploy(5, anywhere)
		r.leave("pier-4")
		r.leave("pier-3")
		r.deploy(3, anywhere)
	})

	r.leave("pier-2")
	r.leave("pier-1")
	r.deploy(1, anywhere)
	c.awaitService()
	must(t, c.pushRandom(10_000))
	c.pullAll()
}

// leave makes a node leave its cluster, and waits until Kubernetes has noticed that the node has stopped.
func (r *release) leave(pod string) {
	r.pier(pod, "cluster leave --yes")
	r.await("pod/"+pod, "jsonpath={.status.containerStatuses[0].started}=false")
}

const backupClaim = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: pier-backups}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}`

// A registry can be restored from its backup by following the section "Kubernetes" of docs/runbooks/total-loss.md.
func TestRestoreRunbookRecoversTheRegistry(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.deploy(3, "--set=backup.enabled=true")

	before := r.connect()
	must(t, before.pushRandom(10_000))

	r.create(backupClaim)
	r.kubectl("create", "secret", "generic", "backup", "--from-literal=ca.crt="+r.pier("pier-0", "cluster ca"),
		"--from-literal=PIER_TOKEN="+r.pier("pier-0", "robot add nightly --grant backup:**"))
	r.kubectl("create", "job", "backup", "--from=cronjob/pier-backup")
	r.await("job/backup", "condition=Complete")

	must(t, r.helm("uninstall", "pier"))
	r.kubectl("delete", "pvc", "data-pier-0", "data-pier-1", "data-pier-2")

	must(t, r.apply("--values=testdata/restore.yaml"))
	r.await("pod/pier-0", "jsonpath={.status.phase}=Running")
	r.pier("pier-0", "backup restore /backup/pier --data-dir /data/pier")
	r.deploy(1)
	r.deploy(3)

	after := r.connect()
	after.layers = before.layers
	must(t, after.pushRandom(10_000))
	after.pullAll()
}
