package chart

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
	"sigs.k8s.io/yaml"
)

const (
	chart      = "../../../deploy/chart"
	threeNodes = chart + "/examples/three-nodes.yaml"
	everything = chart + "/examples/everything.yaml"
	company    = chart + "/examples/company.yaml"
)

var update = flag.Bool("update", false, "rewrite deploy/kubernetes.yaml")

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run returns a program's standard output.
func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %v failed: %v\n%s%s", program, args, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// oldestKubernetes is the Helm flag for the oldest Kubernetes version that the chart allows. Without the flag, a Helm 3
// binary that was built by `go install` assumes Kubernetes 1.20.
const oldestKubernetes = "--kube-version=1.30.0"

// kubernetesFor returns the Helm flag for the oldest Kubernetes version that the given values file supports.
func kubernetesFor(values string) string {
	if values == company {
		return "--kube-version=1.35.0"
	}
	return oldestKubernetes
}

func render(t *testing.T, from, values string, more ...string) string {
	t.Helper()
	return run(t, "helm", append([]string{"template", "pier", from, kubernetesFor(values), "-f", values}, more...)...)
}

// objects are those objects of a rendered chart that the tests look at.
type objects struct {
	nodes    appsv1.StatefulSet
	settings corev1.ConfigMap
	network  networkingv1.NetworkPolicy
	pods     []corev1.PodTemplateSpec
}

// decode parses a rendered chart, and fails the test on unknown kinds and fields. It doesn't check the fields of custom
// resources, because Kubernetes has no Go types for them.
func decode(t *testing.T, rendered string) (o objects) {
	t.Helper()

	for document := range strings.SplitSeq(rendered, "\n---\n") {
		var head struct{ Kind string }
		must(t, yaml.Unmarshal([]byte(document), &head))

		job, custom := new(batchv1.CronJob), new(map[string]any)
		scanner := new(appsv1.Deployment)
		into := map[string]any{
			"StatefulSet": &o.nodes, "ConfigMap": &o.settings, "CronJob": job, "Service": new(corev1.Service),
			"PodDisruptionBudget": new(policyv1.PodDisruptionBudget), "Ingress": new(networkingv1.Ingress),
			"ServiceAccount": new(corev1.ServiceAccount), "ClusterRole": new(rbacv1.ClusterRole),
			"ClusterRoleBinding": new(rbacv1.ClusterRoleBinding), "NetworkPolicy": &o.network,
			"HTTPRoute": custom, "PodMonitor": custom, "PrometheusRule": custom, "Deployment": scanner,
			"Certificate": custom,
		}[head.Kind]
		if err := yaml.UnmarshalStrict([]byte(document), into); err != nil || into == nil {
			t.Fatalf("the chart rendered an invalid object or an unknown kind (error: %v):\n%s", err, document)
		}

		if head.Kind == "Deployment" {
			o.pods = append(o.pods, scanner.Spec.Template)
		}
		if head.Kind == "CronJob" {
			o.pods = append(o.pods, job.Spec.JobTemplate.Spec.Template)
		}
	}

	o.pods = append(o.pods, o.nodes.Spec.Template)
	return o
}

func TestExamplesRenderValidObjects(t *testing.T) {
	examples, err := filepath.Glob(chart + "/examples/*.yaml")
	must(t, err)

	checks, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	must(t, err)
	restricted := api.LevelVersion{Level: api.LevelRestricted, Version: api.LatestVersion()}

	dir := t.TempDir()
	run(t, "helm", "package", chart, "--version", "9.0.0", "--app-version", "v9.0.0", "--destination", dir)

	for _, values := range examples {
		t.Run(filepath.Base(values), func(t *testing.T) {
			run(t, "helm", "lint", "--strict", chart, kubernetesFor(values), "-f", values)

			rendered := render(t, chart, values)
			if render(t, chart, values) != rendered {
				t.Error("rendering the chart twice with the same values gave different output, want identical output")
			}

			o := decode(t, rendered)
			for _, pod := range o.pods {
				result := policy.AggregateCheckResults(checks.EvaluatePod(restricted, &pod.ObjectMeta, &pod.Spec))
				if !result.Allowed || len(pod.Spec.Containers) != 1 {
					t.Errorf("a pod has %d containers and the Pod Security violations %q, want one container and no violations",
						len(pod.Spec.Containers), result.ForbiddenDetail())
				}
			}

			next := decode(t, render(t, filepath.Join(dir, "pier-9.0.0.tgz"), values)).nodes.Spec
			next.Template = o.nodes.Spec.Template
			if d := cmp.Diff(o.nodes.Spec, next); d != "" {
				t.Errorf("a new chart version changes an immutable field of the StatefulSet (-want +got):\n%s", d)
			}
		})
	}
}

// The NetworkPolicy opens only the ports 5000 and 5001 to everyone. In particular, an empty metricsFrom value must not
// produce an ingress rule, because a rule without peers admits everyone.
func TestNetworkPolicyOpensOnlyPublicPorts(t *testing.T) {
	rendered := render(t, chart, threeNodes, "--set=networkPolicy.enabled=true,networkPolicy.publicPorts={5001}")

	var public []int
	for _, rule := range decode(t, rendered).network.Spec.Ingress {
		for _, port := range rule.Ports {
			if len(rule.From) == 0 {
				public = append(public, port.Port.IntValue())
			}
		}
	}

	if !slices.Equal(public, []int{5000, 5001}) {
		t.Errorf("ports that are open to everyone = %v, want 5000 and 5001", public)
	}
}

func TestNodesKnowThePublicURL(t *testing.T) {
	const proxy = "settings.tls=,settings.trusted-proxies={10.0.0.0/8},"

	for values, want := range map[string]any{
		"service.port=5000": nil,
		"service.port=443":  "https://r.lan",
		"service.port=8443": "https://r.lan:8443",

		proxy + "ingress.enabled=true":              "https://r.lan",
		proxy + "httpRoute.enabled=true":            "https://r.lan",
		proxy + "settings.public-url=https://p.lan": "https://p.lan",
	} {
		rendered := decode(t, render(t, chart, threeNodes, "--set=hostname=r.lan,"+values))

		var settings map[string]any
		must(t, yaml.Unmarshal([]byte(rendered.settings.Data["pier.yaml"]), &settings))
		if got := settings["public-url"]; got != want {
			t.Errorf("%s: public-url is %v, want %v", values, got, want)
		}
	}
}

func TestParentChartCanEnableAndDisableTheChart(t *testing.T) {
	const parentChart = "{apiVersion: v2, name: site, version: 1.0.0, " +
		"dependencies: [{name: pier, version: '*', condition: pier.enabled}]}"
	const parentValues = "pier: {image: {repository: pier}, hostname: r.lan, existingSecret: pier}"

	parent := t.TempDir()
	values := filepath.Join(parent, "values.yaml")
	must(t, os.CopyFS(filepath.Join(parent, "charts", "pier"), os.DirFS(chart)))
	must(t, os.WriteFile(filepath.Join(parent, "Chart.yaml"), []byte(parentChart), 0o644))
	must(t, os.WriteFile(values, []byte(parentValues), 0o644))

	for enabled, want := range map[string]bool{"true": true, "false": false} {
		rendered := render(t, parent, values, "--set=pier.enabled="+enabled)
		if got := strings.Contains(rendered, "kind: StatefulSet"); got != want {
			t.Errorf("with pier.enabled=%s, the parent chart has a StatefulSet: %t, want %t\n%s", enabled, got, want, rendered)
		}
	}
}

func TestScalingRestartsNoPod(t *testing.T) {
	three, five := decode(t, render(t, chart, threeNodes)), decode(t, render(t, chart, threeNodes, "--set=replicas=5"))
	if d := cmp.Diff(three.nodes.Spec.Template, five.nodes.Spec.Template); d != "" {
		t.Errorf("scaling from three to five nodes changes the pod template (-want +got):\n%s", d)
	}
}

func TestMaintenanceRestartsNoPod(t *testing.T) {
	before := decode(t, render(t, chart, threeNodes))
	during := decode(t, render(t, chart, threeNodes, "--set=settings.maintenance={pier-1}"))
	if d := cmp.Diff(before.nodes, during.nodes); d != "" {
		t.Errorf("putting one pod into maintenance changes the StatefulSet (-want +got):\n%s", d)
	}
}

func TestStandardPodValuesReachOnlyTheirPod(t *testing.T) {
	keys := strings.Fields(`extraEnv[0].name extraVolumes[0].name extraVolumeMounts[0].name podAnnotations.a podLabels.a
		priorityClassName serviceAccount.name nodeSelector.a tolerations[0].key hostAliases[0].ip
		resources.claims[0].name securityContext.seLinuxOptions.level containerSecurityContext.seLinuxOptions.level
		affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey`)

	for section, name := range map[string]string{
		"": "pier", "backup.": "pier-backup", "inUse.": "pier-in-use", "scan.": "pier-scan",
		"exports.cloud.": "pier-export-cloud",
	} {
		var flags []string
		for _, key := range keys {
			flags = append(flags, "--set="+section+key+"=marker")
		}

		got := map[string]int{}
		for _, pod := range decode(t, render(t, chart, everything, flags...)).pods {
			if count := strings.Count(pod.String(), "marker"); count > 0 {
				got[pod.Labels["app.kubernetes.io/name"]] = count
			}
		}

		if len(got) != 1 || got[name] != len(keys) {
			t.Errorf("number of values that reached each pod = %v, want %d in %s and none elsewhere", got, len(keys), name)
		}
	}
}

func TestHelmValuesAppearInTheRenderedChart(t *testing.T) {
	for value, want := range map[string]string{
		"backup.activeDeadlineSeconds=2000000":                  "activeDeadlineSeconds: 2000000",
		"backup.existingClaim=c":                                `claimName: "c"`,
		"containerSecurityContext.readOnlyRootFilesystem=false": "readOnlyRootFilesystem: false",
		"extraArgs={--ui=false}":                                `pier.yaml","--ui=false"`,
		"extraObjects[0].kind=HTTPRoute":                        "kind: HTTPRoute",
		"global.imagePullSecrets={s}":                           `imagePullSecrets: [{"name":"s"}]`,
		"global.priorityClassName=p":                            `priorityClassName: "p"`,
		"image.digest=sha256:1":                                 `@sha256:1"`,
		"service.externalTrafficPolicy=Cluster":                 `externalTrafficPolicy: "Cluster"`,
		"service.type=LoadBalancer":                             `externalTrafficPolicy: "Local"`,
		"service.type=NodePort":                                 `externalTrafficPolicy: "Cluster"`,
		"backup.enabled=true":                                   "restartPolicy: Never",
		"settings.shutdown-timeout=2m":                          "terminationGracePeriodSeconds: 150",
		"service.nodePort=30500":                                "nodePort: 30500",
		"service.port=443":                                      "public-url: https://registry.example.org\n",
		"serviceAccount.annotations.role=r":                     `{"role":"r"}`,
		"settings.hostnames={10.0.0.1}":                         `ipAddresses: ["10.0.0.1"]`,
		"topologySpreadConstraints[0].topologyKey=rack":         `"pier"}},"topologyKey":"rack"`,
	} {
		rendered := render(t, chart, company, "--set="+value)
		decode(t, rendered)

		if !strings.Contains(rendered, want) {
			t.Errorf("with --set=%s, the rendered chart lacks %s, want it included", value, want)
		}
	}
}

func TestOverriddenNameIsUsedEverywhere(t *testing.T) {
	for _, values := range []string{threeNodes, company, everything} {
		renamed := run(t, "helm", "template", "other", chart, kubernetesFor(values), "-f", values,
			"--set=fullnameOverride=pier")

		instance := regexp.MustCompile(`(instance"?: ?"?)other`)
		if instance.ReplaceAllString(renamed, "${1}pier") != render(t, chart, values) {
			t.Errorf("with %s, the chart uses the release's name despite fullnameOverride", values)
		}
	}
}

func TestOpenShiftChoosesTheUser(t *testing.T) {
	for _, value := range []string{"openshift=true", "userID=null"} {
		if strings.Contains(render(t, chart, everything, "--set="+value), "65532") {
			t.Errorf("with %s, a pod has the fixed user or group 65532, want the platform to choose it", value)
		}
	}
}

func TestWrongValuesAreRefused(t *testing.T) {
	const backup = "backup.enabled=true,backup.existingSecret=s,backup."

	for value, want := range map[string]string{
		"replica=5": "replica", "replicas=2": "replicas", "hostname=": "hostname", "settings.join=a": "sets join itself",
		"ingress.enabled=true": "trusted-proxies", "inUse.enabled=true": "needs an existingSecret",
		"scan.enabled=true,scan.existingSecret=s": "scan.image",
		"exports.a.url=bundle.tar":                "url",

		"settings.token-tll=10m":                    "token-tll",
		"zones=null,global=null,tls=null":           "--reset-then-reuse-values",
		"hostname=r,image.repository=r:5000/pier":   "its own image",
		"serviceAccount.annotations.a=b":            "serviceAccount.create",
		"zones.enabled=true":                        "1.35",
		"settings.maintenance={pier-3}":             "the pods are",
		"tls.existingSecret=s,tls.issuerRef.name=i": "either",
		"tls.existingSecret=s,settings.tls=acme":    "remove one",
		"tls.existingSecret=s,ingress.enabled=true": "the proxy has the certificate",
		"tls.issuerRef.name=i,ingress.enabled=true": "cert-manager.io/cluster-issuer",

		backup + "args={-}":                                      "outlives",
		backup + "args={/backup/pier}":                           "outlives",
		backup + "existingClaim=c,backup.args={/data/backup}":    "outlives",
		backup + "existingClaim=c,backup.args={/backup/../data}": "outlives",
	} {
		out, err := exec.Command("helm", "template", "pier", chart, oldestKubernetes, "-f", threeNodes, "--set", value).
			CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("helm template --set %s = %v, %.300q, want an error that contains %q", value, err, out, want)
		}
	}
}

func TestGeneratedFilesAreUpToDate(t *testing.T) {
	const manifest = "../../../deploy/kubernetes.yaml"
	lines := strings.Split(render(t, chart, threeNodes, "--set=image.tag=latest"), "\n")
	lines = slices.DeleteFunc(lines, func(line string) bool { return line == "" || strings.HasPrefix(line, "# Source:") })
	want := "# Three nodes in Kubernetes: the output of deploy/chart for its example three-nodes.yaml.\n" +
		"# Change the image and the host name, and create the Secret first, as docs/guides/kubernetes.md shows.\n" +
		strings.Join(lines[1:], "\n") + "\n"
	alerts, err := os.ReadFile("../../../deploy/monitoring/alerts.yaml")
	must(t, err)
	for path, want := range map[string]string{manifest: want, chart + "/files/alerts.yaml": string(alerts)} {
		if *update {
			must(t, os.WriteFile(path, []byte(want), 0o644))
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%s is out of date; run the test with -update (%v)", path, err)
		}
	}
}
