package html

// koreanWebhooks has the Korean of the texts about webhooks.
var koreanWebhooks = map[string]string{
	"Webhooks":    "웹훅",
	"Add webhook": "웹훅 추가",
	"URLs that get each push, in order.": "" +
		"모든 push를 순서대로 받는 URL입니다.",
	"paused":           "일시 중지됨",
	"delivered %s":     "%s 전달됨",
	"nothing sent yet": "아직 보낸 것 없음",
	"Receiver":         "수신자",
	"Body":             "본문",
	"Waiting":          "대기 중",
	"Give this secret to the receiver.": "" +
		"이 시크릿을 수신자에 설정하세요.",
	"Events that wait are not sent.": "" +
		"대기 중인 이벤트는 보내지 않습니다.",
	"The first failure was %s. Pier tries again until the receiver accepts the event.": "" +
		"%s 처음 실패했습니다. 수신자가 이벤트를 받을 때까지 다시 시도합니다.",
	"Last delivered event":          "마지막으로 전달한 이벤트",
	"Rejected and skipped":          "거부되어 건너뜀",
	"Lost before they were sent":    "보내기 전에 사라짐",
	"Send events again":             "이벤트 다시 보내기",
	"Of the last":                   "최근 기간",
	"Send again":                    "다시 보내기",
	"Events":                        "이벤트",
	"Headers":                       "헤더",
	"Resume":                        "재개",
	"Pause":                         "일시 중지",
	"Only its host is shown again.": "이후에는 호스트만 표시됩니다.",
	"Empty keeps the URL.":          "비워 두면 URL을 유지합니다.",
	"Empty for all repositories, or patterns such as team/**.": "" +
		"비워 두면 모든 저장소입니다. team/** 같은 패턴을 쓸 수 있습니다.",
	"Empty for pushes, or types such as tag.deleted, or all.": "" +
		"비워 두면 push만 보냅니다. tag.deleted 같은 유형이나 all을 쓸 수 있습니다.",
	"The host in the names of images. Receivers ignore events with another one.": "" +
		"이미지 이름에 쓰는 호스트입니다. 호스트가 다르면 수신자가 이벤트를 무시합니다.",
	"Signing secret":          "서명용 시크릿",
	"Empty for a random one.": "비워 두면 임의로 만듭니다.",
	"Empty keeps the secret.": "비워 두면 시크릿을 유지합니다.",
	"Removed the webhook %s.": "%s 웹훅을 제거했습니다.",
	"Events to send: %s.":     "보낼 이벤트: %s개.",
	"%s fails: %s.":           "%s 실패: %s.",
}
