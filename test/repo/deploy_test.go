package repo

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"pier/cmd/pier/config"
)

func deployPath(t *testing.T, name string) string {
	t.Helper()
	return filepath.Join(moduleRoot(t), "deploy", name)
}

// TestExampleConfigurationIsValid checks that deploy/pier.yaml is valid with all of its commented-out settings enabled.
func TestExampleConfigurationIsValid(t *testing.T) {
	example := readFile(t, deployPath(t, "pier.yaml"))
	uncommented := regexp.MustCompile(`(?m)^#([a-z-]+: )`).ReplaceAllString(example, "$1")
	if uncommented == example {
		t.Error("deploy/pier.yaml has no commented-out settings, want some for this test to enable")
	}

	path := filepath.Join(t.TempDir(), "pier.yaml")
	must(t, os.WriteFile(path, []byte(uncommented), 0o600))

	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	config.AddFlags(flags)
	must(t, flags.Parse([]string{"--config", path}))

	if _, err := config.Load(flags, nil); err != nil {
		t.Errorf("loading the example with all settings uncommented failed: %v", err)
	}
}

// Every systemd unit with a SystemCallFilter must also set SystemCallErrorNumber, so that a filtered call only fails.
// By default, systemd kills the process, even for a call that is merely newer than the filter.
func TestUnitsSurviveNewSystemCalls(t *testing.T) {
	units, _ := filepath.Glob(deployPath(t, "systemd/*.service"))
	if len(units) == 0 {
		t.Fatal("found no systemd units in deploy/systemd")
	}

	for _, path := range units {
		unit := readFile(t, path)
		has := func(key string) bool { return strings.Contains(unit, "\n"+key+"=") }
		if has("SystemCallFilter") && !has("SystemCallErrorNumber") {
			t.Errorf("%s has SystemCallFilter without SystemCallErrorNumber, want both", filepath.Base(path))
		}
	}
}

// The systemd unit must not set environment variables or extra flags, because they would override the configuration
// file. Only the administrator's optional file may add variables.
func TestSystemdUnitDoesNotOverrideTheConfigurationFile(t *testing.T) {
	unit := readFile(t, deployPath(t, "systemd/pier.service"))

	override := regexp.MustCompile(`(?m)^(Environment=.*|EnvironmentFile=[^-].*|ExecStart=.*--.* --.*)`).FindString(unit)
	if override != "" {
		t.Errorf("pier.service overrides the configuration file: %s, want no overrides", override)
	}
}

// kubernetesObject holds the fields of a Service or a StatefulSet that the tests check.
type kubernetesObject struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		ClusterIP                string `yaml:"clusterIP"`
		PublishNotReadyAddresses bool   `yaml:"publishNotReadyAddresses"`
		ServiceName              string `yaml:"serviceName"`
		PodManagementPolicy      string `yaml:"podManagementPolicy"`
		Template                 struct {
			Spec struct{ Containers []container }
		}
	}
}

type container struct {
	Name            string
	Env             []struct{ Name, Value string }
	ImagePullPolicy string `yaml:"imagePullPolicy"`
	VolumeMounts    []struct {
		Name string
		Path string `yaml:"mountPath"`
	} `yaml:"volumeMounts"`
}

// kubernetesExample returns the objects in deploy/kubernetes.yaml, keyed by "KIND/NAME".
func kubernetesExample(t *testing.T) map[string]kubernetesObject {
	t.Helper()
	text := readFile(t, deployPath(t, "kubernetes.yaml"))
	decoder := yaml.NewDecoder(strings.NewReader(text))

	objects := map[string]kubernetesObject{}
	for {
		var object kubernetesObject
		err := decoder.Decode(&object)
		if errors.Is(err, io.EOF) {
			return objects
		}
		must(t, err)

		objects[object.Kind+"/"+object.Metadata.Name] = object
	}
}

// The pods must start in parallel and find each other before they are ready, because the first one can't become ready
// alone. They must also be able to restart while no registry is available.
func TestKubernetesExampleCanStart(t *testing.T) {
	objects := kubernetesExample(t)
	pods := objects["StatefulSet/pier"].Spec
	service := objects["Service/"+pods.ServiceName].Spec

	discoverable := service.ClusterIP == "None" && service.PublishNotReadyAddresses
	if pods.PodManagementPolicy != "Parallel" || !discoverable {
		t.Errorf("the StatefulSet = %+v and its Service = %+v, want parallel pods, discoverable before they are ready",
			pods, service)
	}

	for _, c := range pods.Template.Spec.Containers {
		if c.ImagePullPolicy != "IfNotPresent" {
			t.Errorf("container %s needs imagePullPolicy IfNotPresent to restart without a registry", c.Name)
		}
	}
}

// TestKubernetesExampleHasValidSettings loads a node's settings from the environment that the pod pier-0 would have.
func TestKubernetesExampleHasValidSettings(t *testing.T) {
	env := []string{
		// The container image sets this variable.
		"PIER_LISTEN=0.0.0.0:5000",

		// Kubernetes adds these variables for services named pier and pier-lb.
		"PIER_SERVICE_HOST=10.96.0.7",
		"PIER_SERVICE_PORT=5000",
		"PIER_SERVICE_PORT_REGISTRY=5000",
		"PIER_PORT=tcp://10.96.0.7:5000",
		"PIER_PORT_5000_TCP_ADDR=10.96.0.7",
		"PIER_LB_SERVICE_HOST=10.96.0.8",
		"PIER_LB_PORT=tcp://10.96.0.8:443",
	}

	pods := kubernetesExample(t)["StatefulSet/pier"].Spec
	mounts := map[string]string{}
	for _, c := range pods.Template.Spec.Containers {
		for _, mount := range c.VolumeMounts {
			mounts[mount.Name] = mount.Path
		}
		for _, variable := range c.Env {
			value := cmp.Or(variable.Value, "pier-0") // The pod's name stands in for any valueFrom reference.
			env = append(env, variable.Name+"="+strings.ReplaceAll(value, "$(PIER_NAME)", "pier-0"))
		}
	}

	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	config.AddFlags(flags)
	cfg, err := config.Load(flags, env)
	must(t, err)

	formsCluster := cfg.BootstrapExpect == 3 && slices.Contains(cfg.Join, cfg.ClusterAdvertise)
	if !formsCluster || !cfg.StartsClosed() {
		t.Errorf("the example's settings = %+v, want a cluster of three nodes that requires authentication", cfg)
	}
	if cfg.InitialSecretFile != mounts["secret"]+"/cluster.secret" {
		t.Errorf("the nodes read their secret from %q, and the volumes are at %v, want cluster.secret in the secret volume",
			cfg.InitialSecretFile, mounts)
	}
}
