package html

import (
	"fmt"
	"strings"
)

// translateMessage returns the Korean of a message of the API or of `pier doctor`. Unknown messages stay English.
func translateMessage(message string) string {
	for _, m := range messages {
		if values, ok := valuesOf(m.format, message); ok {
			for i, v := range values {
				values[i] = translateMessage(v.(string)) // a value may be a message too
			}
			return fmt.Sprintf(m.korean, values...)
		}
	}
	return message
}

// valuesOf returns the values that have replaced each %s of format in message. It reports whether message has that
// format.
func valuesOf(format, message string) (values []any, ok bool) {
	const end = "\n"
	texts := strings.Split(format+end, "%s")
	rest, ok := strings.CutPrefix(message+end, texts[0])
	for _, text := range texts[1:] {
		value, after, found := strings.Cut(rest, text)
		values, rest, ok = append(values, value), after, ok && found
	}
	return values, ok && rest == ""
}

// messages has the Korean of each English message. A format has %s for every value. If several formats fit a message,
// the first one is used.
var messages = []struct{ format, korean string }{
	// findings about the cluster
	{"another cluster with other images runs at %s, and clients may reach either",
		"%s에서 다른 이미지를 가진 다른 클러스터가 실행 중이며, 클라이언트는 둘 중 어느 쪽에나 연결될 수 있습니다."},
	{"copy the images that you need from one of the two; then stop its nodes, run `pier cluster rejoin` on them, and start them",
		"둘 중 한 클러스터에서 필요한 이미지를 복사하세요. 그런 다음 그 클러스터의 노드를 멈추고 `pier cluster rejoin` 명령을 실행한 뒤 다시 시작하세요."},
	{"nodes with another cluster secret run at %s", "%s에서 다른 클러스터 비밀키를 가진 노드가 실행 중입니다."},
	{"copy cluster.secret from a node with the current images to the nodes that lack these images, and restart them",
		"최신 이미지가 있는 노드의 cluster.secret 파일을 그렇지 않은 노드에 복사하고, 그 노드를 다시 시작하세요."},
	{"it does not answer the node %s", "노드 %s에 응답하지 않습니다."},
	{"check that it runs, that the cluster port is open, and that %s leads to it (cluster-advertise); " +
		"`pier cluster remove` removes a lost node",
		"실행 중인지, 클러스터 포트가 열려 있는지, %s 주소가 그 노드로 연결되는지(cluster-advertise) 확인하세요. " +
			"잃어버린 노드는 `pier cluster remove` 명령으로 제거합니다."},
	{"its clock differs from that of %s by %s: tokens and certificates may be refused",
		"시계가 노드 %s의 시계와 %s 차이 납니다. 토큰과 인증서가 거부될 수 있습니다."},
	{"synchronize both clocks (chrony, systemd-timesyncd)", "두 시계를 동기화하세요(chrony, systemd-timesyncd)."},
	{"no majority answers: pushes wait, and tags may be old (%s)",
		"과반수의 노드가 응답하지 않습니다. push는 대기하고 태그는 오래되었을 수 있습니다(%s)."},
	{"start the nodes that are down; if half of the nodes or more are lost for good, " +
		"run `pier cluster recover` on the one left with the newest state (`--dry-run` shows it), and `pier cluster rejoin` on the others",
		"멈춘 노드를 시작하세요. 노드의 절반 이상을 되살릴 수 없으면 남은 노드 중 상태가 가장 새로운 노드(`--dry-run`으로 확인)에서 `pier cluster recover` 명령을, " +
			"나머지 노드에서 `pier cluster rejoin` 명령을 실행하세요."},
	{"the nodes run different versions: %s", "노드의 버전이 서로 다릅니다: %s"},
	{"finish the upgrade; `pier cluster status` shows each node's version",
		"업그레이드를 마치세요. 각 노드의 버전은 `pier cluster status` 명령으로 볼 수 있습니다."},
	{"the secret's rotation (step %s) waits for %s", "비밀키 교체(%s 단계)가 기다리는 노드: %s"},
	{"start those nodes or remove them; `pier cluster secret status` shows what each waits for",
		"그 노드를 시작하거나 제거하세요. 기다리는 이유는 `pier cluster secret status` 명령으로 볼 수 있습니다."},
	{"it joined but has not started since; the other nodes expect it at %s",
		"클러스터에 참여한 뒤 시작하지 않았습니다. 다른 노드가 연결하려는 주소: %s"},
	{"check that they reach it there (cluster-advertise); `pier cluster remove %s` removes it",
		"그 주소로 연결되는지 확인하세요(cluster-advertise). 노드는 `pier cluster remove %s` 명령으로 제거합니다."},
	{"its users can log in here as long as one server answers; `pier provider test %s` shows the steps",
		"서버가 하나라도 응답하면 로그인할 수 있습니다. 각 단계는 `pier provider test %s` 명령으로 볼 수 있습니다."},
	{"let this node reach the issuer: the keys that the node has cached are valid for a day",
		"이 노드에서 연결할 수 있게 하세요. 지금 있는 키는 하루 동안 유효합니다."},

	// findings about a node
	{"this node is not a member of the cluster: it was removed, or has not joined yet",
		"이 노드는 클러스터의 구성원이 아닙니다. 제거되었거나 아직 참여하지 않았습니다."},
	{"stop it, run `pier cluster rejoin` with its data directory, and start it; " +
		"it joins its cluster again as a new node",
		"노드를 멈추고 그 데이터 디렉터리로 `pier cluster rejoin` 명령을 실행한 뒤 다시 시작하세요. " +
			"새 노드로 클러스터에 다시 참여합니다."},
	{"the node does not vote: %s", "노드가 투표하지 않습니다: %s"},
	{"%s; it votes again when every other voter has answered", "%s 투표하는 다른 노드가 모두 응답하면 다시 투표합니다."},
	{"its files were replaced by copies, or its Raft log was lost", "파일이 사본으로 바뀌었거나 Raft 로그가 없어졌습니다."},
	{"the journal of its Raft log is damaged", "Raft 로그의 저널이 손상되었습니다."},
	{"its Raft log lacks changes that it had written", "기록했던 변경 사항이 Raft 로그에 없습니다."},
	{"its disk is older than its last start", "디스크가 노드의 마지막 시작보다 오래되었습니다."},
	{"it has just started, and waits for a majority of the voters to answer",
		"방금 시작했으며, 투표하는 노드의 과반수가 응답하기를 기다립니다."},
	{"start the voters that are down; `pier cluster status` shows them",
		"멈춘 노드를 시작하세요. 멈춘 노드는 `pier cluster status` 명령으로 볼 수 있습니다."},
	{"the node has started, and its cluster has not confirmed that yet", "노드가 시작했지만 클러스터가 아직 확인하지 않았습니다."},
	{"names that don't resolve: %s; the node uses the addresses that it remembers",
		"조회되지 않는 이름: %s. 노드는 기억해 둔 주소를 사용합니다."},
	{"repair DNS; until then the node can't follow a node that gets another address",
		"DNS를 복구하세요. 그때까지는 주소가 바뀐 노드에 연결할 수 없습니다."},
	{"%s nodes vote, but the setting max-voters is %s", "노드 %s개가 투표하지만 max-voters 설정은 %s입니다."},
	{"only a voter that is down loses its vote; stop one for a minute, or raise the setting",
		"멈춘 노드만 투표권을 잃습니다. 노드 하나를 1분 동안 멈추거나 설정값을 올리세요."},
	{"its setting %s is %s, and that of %s is %s", "%s 설정이 %s입니다. 노드 %s에서는 %s입니다."},
	{"give all nodes the same value, and restart them one at a time", "모든 노드에 같은 값을 설정하고 하나씩 다시 시작하세요."},
	{"the node has not joined its cluster yet", "노드가 아직 클러스터에 참여하지 않았습니다."},
	{"its log names the nodes that it waits for", "기다리는 노드는 로그에 있습니다."},
	{"only clients on this machine can log in, because the registry has no TLS",
		"레지스트리에 TLS가 없어서 이 컴퓨터의 클라이언트만 로그인할 수 있습니다."},
	{"restart it with --tls auto to let others log in, or with --trusted-proxies if it is behind an HTTPS proxy",
		"다른 컴퓨터에서도 로그인하려면 --tls auto로 다시 시작하세요. HTTPS 프록시 뒤에 있으면 --trusted-proxies로 다시 시작하세요."},
	{"PASSWORDS ARE SENT UNENCRYPTED: insecure-http lets clients on other machines log in without TLS",
		"비밀번호가 암호화되지 않습니다. insecure-http 때문에 다른 컴퓨터에서 TLS 없이 로그인할 수 있습니다."},
	{"restart it with --tls auto", "--tls auto로 다시 시작하세요."},
	{"the registry is new and has no user, so this node refuses clients",
		"레지스트리가 새로 만들어져 사용자가 없으므로 이 노드는 클라이언트를 거부합니다."},
	{"run `pier user add NAME`, or restart it with --open to let everyone push and delete. If it had data before, " +
		"check that the disk of its data directory is mounted",
		"`pier user add NAME` 명령을 실행하거나, 누구나 push와 삭제를 할 수 있게 하려면 --open으로 다시 시작하세요. " +
			"전에 데이터가 있었다면 데이터 디렉터리의 디스크가 마운트되었는지 확인하세요."},
	{"this registry is closed until it has a user: run `pier user add NAME` on a node, or start the node with --open " +
		"(PIER_OPEN=true) to let everyone push and delete",
		"사용자가 생길 때까지 이 레지스트리는 닫혀 있습니다. 노드에서 `pier user add NAME` 명령을 실행하거나, " +
			"누구나 push와 삭제를 할 수 있게 하려면 노드를 --open(PIER_OPEN=true)으로 시작하세요."},
	{"THE REGISTRY IS OPEN: it has no users, so every client that reaches it can push and delete",
		"레지스트리가 열려 있습니다. 사용자가 없어서, 연결되는 클라이언트는 모두 push와 삭제를 할 수 있습니다."},
	{"`pier user add` adds the first user and closes the registry; --listen 127.0.0.1:5000 refuses other machines. " +
		"In a container, the published ports decide which clients reach it",
		"`pier user add` 명령으로 첫 사용자를 추가하면 레지스트리가 닫힙니다. --listen 127.0.0.1:5000은 다른 컴퓨터를 거부합니다. " +
			"컨테이너에서는 게시한 포트가 연결할 수 있는 클라이언트를 정합니다."},
	{"the certificate is not valid before %s", "인증서는 %s부터 유효합니다."},
	{"the certificate expired at %s", "인증서가 %s에 만료되었습니다."},
	{"replace the files with a valid certificate and its key, or see the log for errors of the ACME server",
		"파일을 유효한 인증서와 키로 바꾸거나 로그에서 ACME 서버의 오류를 확인하세요."},
	{"there is no certificate for %s", "인증서가 없는 이름: %s"},
	{"see the log for the reason", "이유는 로그에 있습니다."},
	{"the certificate expires at %s", "인증서가 %s에 만료됩니다."},
	{"renew it; no restart is needed", "갱신하세요. 다시 시작할 필요는 없습니다."},
	{"the certificate does not cover %s", "인증서에 없는 이름: %s"},
	{"get a certificate for all names, or remove the name from the setting hostnames",
		"모든 이름이 있는 인증서를 받거나 hostnames 설정에서 그 이름을 빼세요."},
	{"the previous CAs are still in use: %s", "이전 CA를 아직 사용합니다: %s"},
	{"put CA certificates in PEM into the file of tls-client-ca; no restart is needed",
		"tls-client-ca 파일에 CA 인증서를 PEM으로 넣으세요. 다시 시작할 필요는 없습니다."},
	{"a CA for client certificates expires at %s; the certificates that it signed expire then too",
		"클라이언트 인증서의 CA가 %s에 만료됩니다. 그 CA가 서명한 인증서도 함께 만료됩니다."},
	{"add the next CA to the file of tls-client-ca, and give the clients new certificates",
		"tls-client-ca 파일에 다음 CA를 추가하고 클라이언트에 새 인증서를 주세요."},
	{"%s with the cluster secret is missing; the node can't rejoin after a restart",
		"클러스터 비밀키 파일(%s)이 없습니다. 다시 시작하면 노드가 클러스터에 참여할 수 없습니다."},
	{"copy the file from another node before you restart this one",
		"이 노드를 다시 시작하기 전에 다른 노드에서 파일을 복사하세요."},
	{"can't read the cluster secret: %s", "클러스터 비밀키를 읽을 수 없습니다: %s"},
	{"make the file readable for the user that runs pier", "pier를 실행하는 사용자가 파일을 읽을 수 있게 하세요."},
	{"every user of this machine can use the cluster secret: %s has mode %s",
		"이 컴퓨터의 모든 사용자가 클러스터 비밀키를 쓸 수 있습니다(%s, 모드 %s)."},
	{"chmod o= %s, and `pier cluster secret rotate` if another user may have read it",
		"`chmod o= %s` 명령을 실행하세요. 다른 사용자가 읽었을 수 있으면 `pier cluster secret rotate` 명령도 실행하세요."},
	{"the node can't take part in the secret rotation: %s", "노드가 비밀키 교체에 참여할 수 없습니다: %s"},
	{"check that the node can write the file of the cluster secret and reach the others; the rotation waits for it",
		"노드가 클러스터 비밀키 파일에 쓸 수 있고 다른 노드에 연결되는지 확인하세요. 비밀키 교체가 이 노드를 기다립니다."},
	{"clients that trust only the old CA can't connect after %s",
		"이전 CA만 신뢰하는 클라이언트는 %s부터 연결할 수 없습니다."},
	{"run `pier ca install HOST:PORT` on all clients", "모든 클라이언트에서 `pier ca install HOST:PORT` 명령을 실행하세요."},
	{"can't read the directory: %s", "디렉터리를 읽을 수 없습니다: %s"},
	{"make it readable for the user that runs pier", "pier를 실행하는 사용자가 읽을 수 있게 하세요."},
	{"every user of this machine can change %s (mode %s)",
		"이 컴퓨터의 모든 사용자가 디렉터리를 바꿀 수 있습니다(%s, 모드 %s)."},
	{"every user of this machine can read the images in %s (mode %s)",
		"이 컴퓨터의 모든 사용자가 이미지를 읽을 수 있습니다(%s, 모드 %s)."},
	{"chmod o= %s", "`chmod o= %s` 명령을 실행하세요."},
	{"can't measure the disk: %s", "디스크의 남은 공간을 알 수 없습니다: %s"},
	{"see the system's log", "시스템 로그를 확인하세요."},
	{"its disk has refused a write; it votes again when the disk works",
		"디스크가 쓰기를 거부했습니다. 디스크가 정상이 되면 다시 투표합니다."},
	{"a majority answers, but this node lags behind it", "과반수의 노드가 응답하지만 이 노드는 뒤처져 있습니다."},
	{"see the findings about disks; a node that has just returned only needs time",
		"디스크에 관한 검사 결과를 확인하세요. 방금 돌아온 노드라면 잠시 기다리면 됩니다."},
	{"the node takes no pushes: %s", "노드가 push를 받지 않습니다: %s"},
	{"can't write to %s: %s", "%s에 쓸 수 없습니다: %s"},
	{"these folders must be on one file system; mount the disk elsewhere, and name it with --blob-dir",
		"이 폴더들은 같은 파일 시스템에 있어야 합니다. 디스크를 다른 곳에 마운트하고 --blob-dir 설정으로 지정하세요."},
	{"see the system's log for errors of the disk, repair its file system, and mount it for writing",
		"시스템 로그에서 디스크 오류를 확인하고, 파일 시스템을 복구한 뒤 쓰기 가능하게 마운트하세요."},
	{"give the directory and all files in it to the user that runs pier (chown -R)",
		"디렉터리와 그 안의 모든 파일의 소유자를 pier를 실행하는 사용자로 바꾸세요(chown -R)."},
	{"raise the disk quota of the user that runs pier, or enlarge the disk",
		"pier를 실행하는 사용자의 디스크 할당량을 높이거나 디스크를 늘리세요."},
	{"see the system's log for errors of the disk, and check that it is mounted",
		"시스템 로그에서 디스크 오류를 확인하고, 디스크가 마운트되어 있는지 확인하세요."},
	{"enlarge the disk of the data directory, or delete other files on it",
		"데이터 디렉터리의 디스크를 늘리거나 그 디스크의 다른 파일을 삭제하세요."},
	{"stop other programs that keep the disk busy, and see the system's log for errors of the disk",
		"디스크를 많이 쓰는 다른 프로그램을 중지하고, 시스템 로그에서 디스크 오류를 확인하세요."},
	{"the disk is full, so the node refuses pushes: %s", "디스크가 가득 차서 노드가 push를 거부합니다: %s"},
	{"the disk is nearly full: %s", "디스크가 거의 가득 찼습니다: %s"},
	{"%s free, %s of it reserved", "%s 남음, 그중 %s 예비"},
	{"`pier gc --now` frees %s of deleted and replaced images; or %s",
		"`pier gc --now` 명령으로 삭제되거나 교체된 이미지의 공간 %s를 비울 수 있습니다. 또는 %s"},
	{"delete images (`pier du` shows the largest repositories) or enlarge the disk; the setting disk-reserve is " +
		"the space to keep free",
		"이미지를 삭제하거나(큰 저장소는 `pier du` 명령으로 볼 수 있습니다) 디스크를 늘리세요. " +
			"비워 둘 공간은 disk-reserve 설정입니다."},
	{"no node has all layers of %s", "일부 레이어가 어느 노드에도 없는 이미지: %s"},
	{"push these images again, restore them with `pier restore TARGET REPOSITORY`, or delete them",
		"이 이미지를 다시 push하거나 `pier restore TARGET REPOSITORY` 명령으로 복원하거나 삭제하세요."},
	{"blobs missing on this node: %s, the oldest for %s", "이 노드에 없는 blob: %s개, 가장 오래된 것은 %s째"},
	{"start the nodes that have them; the log names the errors",
		"그 blob이 있는 노드를 시작하세요. 오류는 로그에 있습니다."},
	{"start the nodes that have them, or make the backup %s readable; the log names the errors",
		"그 blob이 있는 노드를 시작하거나 백업(%s)을 읽을 수 있게 하세요. 오류는 로그에 있습니다."},
	{"lines of the audit log lost since the node started: %s", "노드가 시작한 뒤 잃은 감사 로그: %s줄"},
	{"lines of the node's log lost since it started: %s", "노드가 시작된 뒤 잃어버린 로그 줄: %s"},
	{"check the program or the file that gets the node's standard error: it stalled, ended or was full",
		"노드의 표준 오류를 받는 프로그램이나 파일을 확인하세요. 멈췄거나 종료되었거나 가득 찼습니다."},
	{"the limit of %s open files allows only %s connections of clients",
		"열린 파일 수 제한이 %s개여서 클라이언트 연결을 %s개만 받을 수 있습니다."},
	{"raise it to 65536: LimitNOFILE in systemd, --ulimit nofile in Docker, or ulimit -n",
		"65536으로 올리세요. systemd에서는 LimitNOFILE, Docker에서는 --ulimit nofile, 셸에서는 ulimit -n을 사용합니다."},
	{"the disk was full, faulty or too slow, or very many requests were refused; see pier_audit_dropped_total",
		"디스크가 가득 찼거나 고장 났거나 느렸거나, 거부된 요청이 아주 많았습니다. pier_audit_dropped_total을 확인하세요."},
	{"UDP does not work to %s, so failures are noticed later",
		"일부 노드에 UDP로 연결되지 않아 장애를 늦게 알아챕니다: %s"},
	{"open the cluster port for UDP as for TCP, in both directions",
		"클러스터 포트를 TCP처럼 UDP도 양방향으로 여세요."},

	// answers to any page or form
	{"internal error; the registry's log has the details under this X-Request-Id",
		"내부 오류입니다. 자세한 내용은 레지스트리의 로그에서 이 요청 ID로 찾을 수 있습니다."},
	{"the cluster can't answer now; try again", "클러스터가 지금 응답할 수 없습니다. 다시 시도하세요."},
	{"this node reaches no majority of the cluster", "이 노드는 과반수의 노드에 연결할 수 없습니다."},
	{"this node reaches no majority of the cluster: %s", "이 노드는 과반수의 노드에 연결할 수 없습니다. %s"},
	{"no quorum answered in time", "과반수의 노드가 제때 응답하지 않았습니다."},
	{"no leader took the change within %s (%s)", "%s 안에 변경을 받은 리더가 없습니다(%s)."},
	{"this node has not joined its cluster yet", "이 노드는 아직 클러스터에 참여하지 않았습니다."},
	{"permissions changed during this request; try again", "요청 중에 권한이 바뀌었습니다. 다시 시도하세요."},
	{"the change took too long and was dropped; try again", "변경이 너무 오래 걸려 취소되었습니다. 다시 시도하세요."},
	{"the answer took too long; try again", "응답이 너무 오래 걸렸습니다. 다시 시도하세요."},
	{"this node is busy; try again or use another node", "이 노드가 바쁩니다. 다시 시도하거나 다른 노드를 쓰세요."},
	{"too many requests from this address are waiting; try again later or use another node",
		"이 주소에서 온 요청이 너무 많이 대기 중입니다. 나중에 다시 시도하거나 다른 노드를 쓰세요."},
	{"%s is not a known name of this registry; set hostnames=%s, or log in as a user (pier user add)",
		"이 레지스트리의 이름이 아닙니다: %s. hostnames=%s로 설정하거나 사용자로 로그인하세요(pier user add)."},
	{"this needs the right admin on **", "**에 대한 admin 권한이 필요합니다."},
	{"%s; `pier access grant %s %s %s` grants it", "%s `pier access grant %s %s %s` 명령으로 권한을 줄 수 있습니다."},
	{"%s has no right to %s on %s", "저장소 %[3]s에 대한 %[2]s 권한이 %[1]s에게 없습니다."},

	// answers to forms
	{"a policy makes this tag immutable; push to another tag (`pier policy explain` shows the policy)",
		"정책 때문에 이 태그는 바꿀 수 없습니다. 다른 태그를 쓰세요. 정책은 `pier policy explain` 명령으로 볼 수 있습니다."},
	{"this would remove an immutable tag, which needs the right admin on the repository (`pier policy explain` " +
		"shows the policy)",
		"변경 불가 태그를 없애려면 저장소에 대한 admin 권한이 필요합니다. 정책은 `pier policy explain` 명령으로 볼 수 있습니다."},
	{"not a valid policy; the pattern must be NAME, PREFIX/** or **, and patterns of tags look like v*",
		"정책이 잘못되었습니다. 패턴은 NAME, PREFIX/** 또는 **이어야 하고, 태그의 패턴은 v*처럼 씁니다."},
	{"%s %s: at least 1h, such as 24h or 14d", "%s %s: 24h나 14d처럼 1h 이상의 기간을 쓰세요."},
	{"%s %s: want a number above zero", "%s %s: 0보다 큰 수를 쓰세요."},
	{"%s %s: want a size above zero, such as 500GiB", "%s %s: 500GiB처럼 0보다 큰 크기를 쓰세요."},
	{"the tag points at another image; use another tag, or delete it first",
		"태그가 다른 이미지를 가리킵니다. 다른 태그를 쓰거나 먼저 그 태그를 삭제하세요."},
	{"a repository already has this name; use another name", "이 이름의 저장소가 이미 있습니다. 다른 이름을 쓰세요."},
	{"invalid repository name: use lower-case letters, digits and single . _ - between them, with parts " +
		"separated by /, at most 255 characters",
		"저장소 이름이 잘못되었습니다. 영문 소문자와 숫자를 쓰고, 그 사이에 . _ -를 하나씩 쓸 수 있습니다. /로 나누며 255자까지입니다."},
	{"`pier robot extend %s --expires 90d` extends it, and `pier robot rm` removes it",
		"`pier robot extend %s --expires 90d` 명령으로 연장하거나 `pier robot rm` 명령으로 삭제하세요."},
	{"its user can make a new one with `pier token add`",
		"토큰의 사용자가 `pier token add` 명령으로 새 토큰을 만들 수 있습니다."},
	{"add it again with --replace, and give --ca the next CA certificate",
		"--ca에 다음 CA 인증서를 지정하고 --replace로 다시 추가하세요."},
	{"the current password is wrong",
		"현재 비밀번호가 틀렸습니다."},
	{"the new passwords differ",
		"새 비밀번호 두 개가 서로 다릅니다."},
	{"you have a token %s; revoke it, or use another name",
		"%s 토큰이 이미 있습니다. 폐기하거나 다른 이름을 쓰세요."},
	{"you have %s tokens; revoke one first",
		"토큰이 %s개 있습니다. 먼저 하나를 폐기하세요."},
	{"this needs the right monitor or admin on **",
		"**에 대한 monitor 또는 admin 권한이 필요합니다."},
	{"%s is a right on the whole cluster; grant it on **",
		"%s 권한은 클러스터 전체에 대한 권한입니다. **에 부여하세요."},
	{"the name %s belongs to another account at %s; if you are the same person, " +
		"an administrator can run `pier user unbind %s`",
		"%s 이름은 %s의 다른 계정에 연결되어 있습니다. 같은 사람이라면 관리자에게 `pier user unbind %s` 명령을 요청하세요."},
	{"a user or robot already has this name", "이 이름의 사용자나 로봇이 이미 있습니다."},
	{"no such user or robot; `pier user ls` and `pier robot ls` list them",
		"그런 사용자나 로봇이 없습니다. 목록은 `pier user ls`와 `pier robot ls` 명령으로 볼 수 있습니다."},
	{"no user or robot %s; add a provider's user with `pier user add %s --provider NAME`",
		"그런 사용자나 로봇이 없습니다: %s. 인증 제공자의 사용자는 `pier user add %s --provider NAME` 명령으로 추가하세요."},
	{"this user or robot was changed at the same time; check it and try again",
		"이 사용자나 로봇이 동시에 변경되었습니다. 확인하고 다시 시도하세요."},
	{"no such grant; `pier access ls` lists the grants", "그런 권한이 없습니다. 목록은 `pier access ls` 명령으로 볼 수 있습니다."},
	{"name %s: want 1 to %s letters, digits and . _ @ -", "이름 %s: 영문자, 숫자, . _ @ -를 %s자까지 쓰세요."},
	{"name %s: use only letters, digits and . _ @ -, and begin with a letter or a digit",
		"이름 %s: 영문자, 숫자, . _ @ -만 쓰고, 영문자나 숫자로 시작하세요."},
	{"name %s is reserved", "예약된 이름입니다: %s"},
	{"a provider's users have lower-case names; use %s", "인증 제공자의 사용자 이름은 소문자로 쓰세요: %s"},
	{"pattern %s: a segment is empty; remove the leading, trailing or double slash",
		"패턴 %s: 저장소 이름의 처음과 끝에는 /가 없고, /를 연달아 쓰지 않습니다."},
	{"pattern %s: ** must be a whole segment; use * for a part of a segment",
		"패턴 %s: **는 / 사이에 따로 쓰세요. 이름의 일부에는 *를 쓰세요."},
	{"pattern %s: use only lower-case letters, digits and . _ - / *", "패턴 %s: 영문 소문자, 숫자, . _ - / *만 쓰세요."},
	{"anonymous can't have admin: any client could change everything",
		"모든 사람에게 admin 권한을 줄 수는 없습니다. 누구나 모든 것을 바꿀 수 있게 됩니다."},

	// answers to a login
	{"logins need HTTPS, since HTTP exposes passwords; start the node with --tls auto, or let your HTTPS proxy set " +
		"X-Forwarded-Proto and add its address to --trusted-proxies",
		"HTTP는 비밀번호를 노출하므로 로그인에는 HTTPS가 필요합니다. 노드를 --tls auto로 시작하세요. HTTPS 프록시를 쓰면 프록시가 " +
			"X-Forwarded-Proto를 보내게 하고, 그 주소를 --trusted-proxies에 추가하세요."},
	{"this login has ended; log in again", "이 로그인은 끝났습니다. 다시 로그인하세요."},
	{"%s refused the login: %s", "인증 제공자 %s에서 로그인을 거부했습니다: %s"},
	{"too many logins; try again in %s", "로그인이 너무 많습니다. %s 후에 다시 시도하세요."},
	{"the login can't be checked now; tokens and other users still work",
		"지금은 로그인을 확인할 수 없습니다. 토큰과 다른 사용자의 로그인은 됩니다."},
	{"the provider %s can't be reached now; tokens and other users still work",
		"지금은 인증 제공자 %s에 연결할 수 없습니다. 토큰과 다른 사용자의 로그인은 됩니다."},

	// expiry; these formats fit other messages too, so they come last
	{"%s expired at %s", "%s: %s에 만료되었습니다."},
	{"%s expires at %s", "%s: %s에 만료됩니다."},
	{"the robot %s", "로봇 %s"},
	{"the personal token %s", "개인 토큰 %s"},
	{"the CA of the provider %s", "인증 제공자 %s의 CA"},
	{"the CA of the trust rule %s", "신뢰 규칙 %s의 CA"},
}
