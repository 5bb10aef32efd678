// Package deploy checks the files of this folder. It is a module of its own, so
// that the types of Kubernetes are no part of the product's go.mod.
package deploy

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/yaml"
	strict "sigs.k8s.io/yaml"
)

// Every object of kubernetes.yaml has fields that Kubernetes knows only, and the
// objects fit together.
func TestKubernetes(t *testing.T) {
	f, err := os.Open("kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var set appsv1.StatefulSet
	var budget policyv1.PodDisruptionBudget
	services := map[string]*corev1.Service{}
	docs := yaml.NewDocumentDecoder(f)
	defer docs.Close()
	for {
		b := make([]byte, 64<<10)
		n, err := docs.Read(b)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		b = b[:n]
		var kind metav1.TypeMeta
		if err := strict.Unmarshal(b, &kind); err != nil {
			t.Fatal(err)
		}
		var object any
		switch kind.APIVersion + " " + kind.Kind {
		case "apps/v1 StatefulSet":
			object = &set
		case "policy/v1 PodDisruptionBudget":
			object = &budget
		case "v1 Service":
			object = new(corev1.Service)
		default:
			t.Fatalf("%s %s: no test knows it", kind.APIVersion, kind.Kind)
		}
		if err := strict.UnmarshalStrict(b, object); err != nil {
			t.Fatalf("%s: %v", kind.Kind, err)
		}
		if s, ok := object.(*corev1.Service); ok {
			services[s.Name] = s
		}
	}

	labels := set.Spec.Template.Labels
	if !maps.Equal(set.Spec.Selector.MatchLabels, labels) || !maps.Equal(budget.Spec.Selector.MatchLabels, labels) {
		t.Errorf("selectors do not choose pods with the labels %v", labels)
	}
	if set.Spec.PodManagementPolicy != appsv1.ParallelPodManagement {
		t.Error("the second pod waits for the first, which waits for the cluster to be formed")
	}
	names := services[set.Spec.ServiceName]
	if names == nil || names.Spec.ClusterIP != corev1.ClusterIPNone || !names.Spec.PublishNotReadyAddresses {
		t.Error("pods have no names before they are ready")
	}
	pod := set.Spec.Template.Spec.Containers[0]
	ports := map[string]int32{}
	for _, p := range pod.Ports {
		ports[p.Name] = p.ContainerPort
	}
	if len(services) != 2 {
		t.Errorf("%d services", len(services))
	}
	for name, s := range services {
		if !maps.Equal(s.Spec.Selector, labels) {
			t.Errorf("service %s chooses other pods", name)
		}
		for _, p := range s.Spec.Ports {
			if ports[p.Name] != p.Port {
				t.Errorf("service %s: the pods' port %s is %d, not %d", name, p.Name, ports[p.Name], p.Port)
			}
		}
	}
	for _, probe := range []*corev1.Probe{pod.LivenessProbe, pod.ReadinessProbe} {
		if _, ok := ports[probe.HTTPGet.Port.StrVal]; !ok {
			t.Errorf("a probe asks port %s", probe.HTTPGet.Port.StrVal)
		}
	}
	if claim := set.Spec.VolumeClaimTemplates[0].Name; pod.VolumeMounts[0].Name != claim {
		t.Errorf("volume %s is mounted, %s is claimed", pod.VolumeMounts[0].Name, claim)
	}
}

// The chart makes what kubernetes.yaml has, and a job that forms the cluster.
func TestChart(t *testing.T) {
	helm, err := exec.LookPath("helm")
	if err != nil {
		t.Skip("needs helm (make test-all PARTS=deploy)")
	}
	objects := func(text []byte) map[string]any {
		out := map[string]any{}
		for _, part := range bytes.Split(text, []byte("\n---\n")) {
			var o map[string]any
			if err := strict.Unmarshal(part, &o); err != nil {
				t.Fatal(err)
			}
			if o != nil {
				out[o["kind"].(string)+" "+o["metadata"].(map[string]any)["name"].(string)] = o
			}
		}
		return out
	}
	want, err := os.ReadFile("kubernetes.yaml")
	if err != nil {
		t.Fatal(err)
	}
	for _, set := range []string{"", "mongo=true,tls=certs,settings.zone=a,storage.class=fast"} {
		out, err := exec.Command(helm, "template", "idb", "helm", "--set", set).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v: %s", set, err, out)
		}
		got := objects(out)
		if set != "" {
			continue // that it can be read is enough
		}
		if job := got["Job idb-init"]; job == nil {
			t.Error("nobody forms the cluster")
		}
		delete(got, "Job idb-init")
		if !reflect.DeepEqual(got, objects(want)) {
			t.Errorf("the chart makes\n%s\nand not what kubernetes.yaml has", out)
		}
	}

	// Helm reads numbers of a file as floats, which Go writes with an exponent.
	values := filepath.Join(t.TempDir(), "values.yaml")
	if err := os.WriteFile(values, []byte("settings: {log-size: 1073741824, trace-share: 0.01, zone: a}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(helm, "template", "idb", "helm", "-f", values).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, want := range []string{`"--log-size=1073741824"`, `"--trace-share=0.01"`, `"--zone=a"`} {
		if !bytes.Contains(out, []byte(want)) {
			t.Errorf("%s is missing in\n%s", want, out)
		}
	}
}

// The init job runs beside the pods, and only during the installation. Backup settings reach the nodes.
func TestChartInitAndBackups(t *testing.T) {
	helm, err := exec.LookPath("helm")
	if err != nil {
		t.Skip("needs helm (make test-all PARTS=deploy)")
	}
	render := func(args ...string) []byte {
		out, err := exec.Command(helm, append([]string{"template", "idb", "helm"}, args...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return out
	}
	const job = "kind: Job"
	if !bytes.Contains(render("--no-hooks"), []byte(job)) {
		t.Error("the init job is a hook, which helm install --wait runs only when the pods are ready")
	}
	if bytes.Contains(render("--is-upgrade"), []byte(job)) {
		t.Error("an upgrade would change the init job, which is immutable")
	}
	out := render("--show-only", "templates/idb.yaml", "--set", "tls=certs,backup.credentialsSecret=s3,backup.keySecret=key,backup.volumeClaim=nfs")
	var set appsv1.StatefulSet
	for part := range bytes.SplitSeq(out, []byte("\n---\n")) {
		if bytes.Contains(part, []byte("kind: StatefulSet")) {
			if err := strict.UnmarshalStrict(part, &set); err != nil {
				t.Fatal(err)
			}
		}
	}
	node, mounted := set.Spec.Template.Spec.Containers[0], mountedVolumes(&set)
	if len(node.EnvFrom) != 1 || node.EnvFrom[0].SecretRef.Name != "s3" {
		t.Errorf("the credentials are not in the environment: %+v", node.EnvFrom)
	}
	if key := mounted["/backup-key"].Secret; key == nil || key.SecretName != "key" || !slices.Contains(node.Args, "--backup-key-file=/backup-key/backup.key") {
		t.Errorf("the key is not used: %+v, %q", key, node.Args)
	}
	if mounted["/backup"].PersistentVolumeClaim == nil || mounted["/tmp"].EmptyDir == nil || mounted["/tls"].Secret == nil {
		t.Errorf("mounted are %+v", mounted)
	}
}

// The unit's user is one that sysusers creates. It may write the backup folder and read the key folder.
func TestSystemdUser(t *testing.T) {
	for _, tool := range []string{"systemd-sysusers", "systemd-tmpfiles"} {
		if _, err := exec.LookPath(tool); err != nil || os.Geteuid() != 0 {
			t.Skipf("needs root and %s (make test-all PARTS=deploy)", tool)
		}
	}
	root := t.TempDir()
	if err := os.Mkdir(filepath.Join(root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"systemd-sysusers", "idb.sysusers"}, {"systemd-tmpfiles", "idb.tmpfiles", "--create"}} {
		config, err := os.Open(args[1])
		if err != nil {
			t.Fatal(err)
		}
		defer config.Close()
		cmd := exec.Command(args[0], append(args[2:], "--root", root, "-")...)
		cmd.Stdin = config
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", args[0], err, out)
		}
	}
	passwd, _ := os.ReadFile(filepath.Join(root, "etc", "passwd"))
	owners, err := exec.Command("stat", "-c", "%u:%g %a", filepath.Join(root, "var/backups/idb"), filepath.Join(root, "etc/idb")).Output()
	user := strings.Split(string(passwd), ":")
	if err != nil || user[0] != "idb" || string(owners) != user[2]+":"+user[3]+" 700\n0:"+user[3]+" 750\n" {
		t.Errorf("the user is %s and the folders are\n%s%v", passwd, owners, err)
	}
	unit, _ := os.ReadFile("idb.service")
	for _, line := range []string{"User=idb", "Group=idb", "ReadWritePaths=-/var/backups/idb", "EnvironmentFile=-/etc/idb/environment"} {
		if !bytes.Contains(unit, []byte("\n"+line)) {
			t.Errorf("the unit lacks %s", line)
		}
	}
}

// systemd has nothing to say against the unit.
func TestSystemd(t *testing.T) {
	analyze, err := exec.LookPath("systemd-analyze")
	if err != nil {
		t.Skip("needs systemd-analyze (make test-all PARTS=deploy)")
	}
	unit, err := os.ReadFile("idb.service")
	if err != nil {
		t.Fatal(err)
	}
	// The program has to be there, and is installed later.
	const program = "/usr/local/bin/idb"
	if !bytes.Contains(unit, []byte("ExecStart="+program+" ")) {
		t.Fatalf("the unit does not start %s", program)
	}
	path := filepath.Join(t.TempDir(), "idb.service")
	if err := os.WriteFile(path, bytes.ReplaceAll(unit, []byte("ExecStart="+program), []byte("ExecStart=/bin/true")), 0o644); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(analyze, "verify", "--man=no", path).CombinedOutput()
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, "idb.service") {
			t.Error(strings.TrimSpace(line))
		}
	}
	if err != nil {
		t.Errorf("%v: %s", err, out)
	}
}

// Plugins are compiled to machine code, which needs memory that becomes executable.
func TestSystemdAllowsCompiledPlugins(t *testing.T) {
	unit, err := os.ReadFile("idb.service")
	if err != nil {
		t.Fatal(err)
	}
	if bytes.Contains(unit, []byte("\nMemoryDenyWriteExecute=")) {
		t.Error("MemoryDenyWriteExecute puts plugins on the interpreter")
	}
}

// Every port of a node is in the services, and every file that a setting names can be mounted.
func TestChartPortsAndSecrets(t *testing.T) {
	helm, err := exec.LookPath("helm")
	if err != nil {
		t.Skip("needs helm (make test-all PARTS=deploy)")
	}
	values := "mongo=true,settings.mongo-replica-set=rs,encryption.keySecret=master,ask.keySecret=model,envSecrets={kms}," +
		"backup.credentialsSecret=s3,extraVolumes[0].name=ca,extraVolumes[0].configMap.name=corp," +
		"extraVolumeMounts[0].name=ca,extraVolumeMounts[0].mountPath=/ca"
	out, err := exec.Command(helm, "template", "idb", "helm", "--set", values).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	var set appsv1.StatefulSet
	ports := map[string][]int32{}
	for part := range bytes.SplitSeq(out, []byte("\n---\n")) {
		var service corev1.Service
		switch {
		case bytes.Contains(part, []byte("kind: StatefulSet")):
			err = strict.UnmarshalStrict(part, &set)
		case bytes.Contains(part, []byte("kind: Service")):
			err = strict.UnmarshalStrict(part, &service)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range service.Spec.Ports {
			ports[service.Name] = append(ports[service.Name], p.Port)
		}
	}
	if !slices.Equal(ports["idb"], []int32{7400, 7401, 7402, 27017}) || !slices.Equal(ports["idb-client"], []int32{7400, 7402, 27017}) {
		t.Errorf("the services have the ports %v", ports)
	}
	node, mounted := set.Spec.Template.Spec.Containers[0], mountedVolumes(&set)
	for secret, flag := range map[string]string{
		"master": "--encryption-key-file=/encryption-key/master.key", "model": "--ask-key-file=/ask-key/ask.key",
	} {
		_, file, _ := strings.Cut(flag, "=")
		if source := mounted[filepath.Dir(file)].Secret; source == nil || source.SecretName != secret || !slices.Contains(node.Args, flag) {
			t.Errorf("the secret %s is not used: %+v, %q", secret, source, node.Args)
		}
	}
	if !slices.Contains(node.Args, "--advertise-mongo-addr=$(POD).idb.$(NAMESPACE).svc:27017") {
		t.Errorf("a member of a replica set advertises no address: %q", node.Args)
	}
	if mounted["/ca"].ConfigMap == nil || len(node.EnvFrom) != 2 || node.EnvFrom[1].SecretRef.Name != "kms" {
		t.Errorf("mounted are %+v, and the environment is %+v", mounted, node.EnvFrom)
	}
}

// mountedVolumes returns the volumes of a node by their paths.
func mountedVolumes(set *appsv1.StatefulSet) map[string]corev1.Volume {
	mounted := map[string]corev1.Volume{}
	for _, m := range set.Spec.Template.Spec.Containers[0].VolumeMounts {
		for _, v := range set.Spec.Template.Spec.Volumes {
			if v.Name == m.Name {
				mounted[m.MountPath] = v
			}
		}
	}
	return mounted
}
