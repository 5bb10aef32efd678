package api

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
)

// String names a transaction, or a write: short enough for a sentence and long
// enough to be one of a kind.
func (m RequestID) String() string {
	return strconv.FormatUint(m.Time, 16) + "-" + hex.EncodeToString(m.Random[:MinIDPrefix])
}

// ParseIDPrefix reads what String wrote, or more of an ID in the same form.
func ParseIDPrefix(s string) (time uint64, random []byte, err error) {
	left, right, ok := strings.Cut(s, "-")
	if ok {
		time, err = strconv.ParseUint(left, 16, 64)
	}
	if ok && err == nil {
		random, err = hex.DecodeString(right)
	}
	if !ok || err != nil || time == 0 || len(random) < MinIDPrefix || len(random) > len(RequestID{}.Random) {
		return 0, nil, fmt.Errorf("%q is not a transaction ID (expected hexadecimal, for example %s)", s, RequestID{Time: 0x19a3c0de1230000, Random: [16]byte{0x5f, 0x0c, 0x9a, 0x1b, 0x2c, 0x3d}})
	}
	return time, random, nil
}

// CheckIDPrefix refuses what names no transaction: time is not 0, and random as
// long as it must be.
func CheckIDPrefix(time uint64, random []byte) error {
	if time == 0 || len(random) < MinIDPrefix || len(random) > len(RequestID{}.Random) {
		return Refuse(CodeBadRequest, "a transaction is named by its time and %d to %d bytes of its random part, not by %d", MinIDPrefix, len(RequestID{}.Random), len(random))
	}
	return nil
}

var txnStateNames = [...]string{"unknown", "open", "prepared", "committed", "aborted", "resolved", "expired"}

// String is the state's name.
func (s TxnState) String() string {
	if int(s) < len(txnStateNames) {
		return txnStateNames[s]
	}
	return "state " + strconv.Itoa(int(s))
}
