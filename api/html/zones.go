package html

import "slices"

// Zone is a group of nodes that fail together. PushesSurvive and PullsSurvive say what goes on working without it.
type Zone struct {
	Name                        string
	PushesSurvive, PullsSurvive bool
}

// Copying is the work that is left, see client.Copying.
type Copying struct {
	Missing, MissingBytes, Surplus int64
	Percent                        int
}

// Replication holds the cluster-wide settings for layers, see client.Replication.
type Replication struct{ Replicas, WriteQuorum int }

// NodeGroup has the nodes of a zone, or those without one.
type NodeGroup struct {
	Zone
	Nodes []Node
}

// Groups returns the nodes by zone. Those without a zone come first.
func (c Cluster) Groups() (groups []NodeGroup) {
	for _, z := range append([]Zone{{}}, c.Zones...) {
		nodes := slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return n.Zone != z.Name })
		if len(nodes) > 0 {
			groups = append(groups, NodeGroup{z, nodes})
		}
	}
	return groups
}

// koreanZones has the Korean of the texts about zones and capacities.
var koreanZones = map[string]string{
	"Some pulls may fail: all nodes that hold a layer can be among those that are down.": "" +
		"일부 pull이 실패할 수 있습니다. 어떤 레이어는 가진 노드가 모두 멈췄을 수 있습니다.",
	"Some pulls may fail.": "일부 pull이 실패할 수 있습니다.",
	"Pushes have stopped.": "push가 멈췄습니다.",
	"Pulls work. Pushes are refused: too few nodes have a capacity. Add %d more, or lower the setting replicas.": "" +
		"pull은 됩니다. 용량이 있는 노드가 너무 적어서 push를 거부합니다. 노드를 %d개 추가하거나 replicas 설정을 낮추세요.",
	"%d of %d nodes can fail before pulls stop.": "노드 %[2]d개 중 %[1]d개가 멈춰도 pull할 수 있습니다.",
	"There is room for %s more.":                 "%s를 더 저장할 수 있습니다.",
	"Copies of each layer: %d.":                  "레이어마다 사본 %d개를 둡니다.",
	"The setting replicas asks for %d more.":     "replicas 설정보다 %d개 적습니다.",
	"A push waits for only one copy, so an acknowledged push may not survive the loss of a node or zone.": "" +
		"push가 사본 하나만 기다리므로, 노드나 영역을 잃으면 완료된 push도 잃을 수 있습니다.",
	"Copying layers: %d percent in place, %s to fetch (%s), %s to hand over.": "" +
		"레이어 복사 중: %d퍼센트 완료, 가져올 것 %s개(%s), 넘겨줄 것 %s개.",
	"It is not known yet how many nodes can fail before pulls stop.": "" +
		"노드가 몇 개까지 멈춰도 pull할 수 있는지 아직 알 수 없습니다.",
	"It is not known yet whether pulls work without it.": "이 영역 없이 pull이 되는지 아직 알 수 없습니다.",
	"Some layers have too few replicas, or have all of them in one zone.": "" +
		"일부 레이어의 복제본이 부족하거나 모두 한 영역에 있습니다.",
	"%s is waiting for:":                                  "%s 노드가 기다리는 것:",
	"Replication":                                         "복제",
	"Replicas of each layer: %d.":                         "레이어마다 복제본 %d개를 둡니다.",
	"Every node stores every layer.":                      "모든 노드가 모든 레이어를 저장합니다.",
	"Replicas that a push waits for: %d.":                 "push는 복제본 %d개를 기다립니다.",
	"A push waits for a majority of the replicas.":        "push는 복제본의 과반수를 기다립니다.",
	"Replicas (0 for all nodes)":                          "복제본 수(0은 모든 노드)",
	"Write quorum (0 for a majority)":                     "쓰기 정족수(0은 과반수)",
	"%s has no room for %s blobs. Other nodes keep them.": "%s: 공간이 없어 blob %s개를 다른 노드가 보관합니다.",
	"No zone":                                       "영역 없음",
	"If it fails, pushes and pulls work.":           "이 영역이 멈춰도 push와 pull이 됩니다.",
	"If it fails, pushes stop.":                     "이 영역이 멈추면 push할 수 없습니다.",
	"If it fails, some pulls fail.":                 "이 영역이 멈추면 일부 pull이 실패합니다.",
	"If it fails, pushes stop and some pulls fail.": "이 영역이 멈추면 push할 수 없고 일부 pull이 실패합니다.",
	"Capacity":    "용량",
	"cache":       "캐시",
	"never votes": "투표 안 함",
	"%s cached":   "캐시 %s",
}
