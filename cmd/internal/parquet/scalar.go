package parquet

import (
	"encoding/binary"
	"fmt"
	"math"
	"math/big"
	"strconv"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/format"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/client/doc/bson"
)

// scalar converts a value by its logical type, or else by its physical type.
func (c *column) scalar(v parquet.Value) (doc.Raw, error) {
	switch t := c.logical.(type) {
	case nil:
		if c.stringType != "" && v.Kind() == parquet.ByteArray { // another program has dropped the logical type
			return c.stringType.parse(v.ByteArray())
		}
	case *format.NullType:
		return doc.AppendNull(nil), nil
	case *format.StringType, *format.EnumType:
		return c.stringType.parse(v.ByteArray())
	case *format.JsonType:
		return doc.Form2.FromJSON(v.ByteArray())
	case *format.BsonType:
		return bson.Read(v.ByteArray())
	case *format.UUIDType:
		return doc.AppendBinary(nil, doc.SubtypeUUID, v.ByteArray()), nil
	case *format.Float16Type:
		return doc.AppendFloat(nil, float16(binary.LittleEndian.Uint16(v.ByteArray()))), nil
	case *format.DateType:
		return timestamp(time.Unix(int64(v.Int32())*86400, 0))
	case *format.TimestampType:
		return timestamp(timeOf(integer(v), t.Unit))
	case *format.TimeType:
		return doc.AppendString(nil, timeOf(integer(v), t.Unit).UTC().Format("15:04:05.999999999")), nil
	case *format.DecimalType:
		n := new(big.Int)
		if v.Kind() == parquet.Int32 || v.Kind() == parquet.Int64 {
			n.SetInt64(integer(v))
		} else if p := v.ByteArray(); n.SetBytes(p).Sign() > 0 && p[0] >= 0x80 { // two's complement
			n.Sub(n, new(big.Int).Lsh(big.NewInt(1), uint(8*len(p))))
		}
		return decimal(fmt.Sprintf("%de%d", n, -t.Scale))
	case *format.IntType:
		if !t.IsSigned && v.Kind() == parquet.Int32 {
			return doc.AppendInt(nil, int64(v.Uint32())), nil
		}
		if !t.IsSigned && v.Int64() < 0 {
			return decimal(strconv.FormatUint(v.Uint64(), 10))
		}
	}
	switch v.Kind() {
	case parquet.Boolean:
		return doc.AppendBool(nil, v.Boolean()), nil
	case parquet.Int32, parquet.Int64:
		return doc.AppendInt(nil, integer(v)), nil
	case parquet.Int96: // Spark's and Hive's timestamp: nanoseconds of the day, then the Julian day
		const unixEpochDay = 2440588
		x := v.Int96()
		return timestamp(time.Unix((int64(x[2])-unixEpochDay)*86400, int64(x[1])<<32|int64(x[0])))
	case parquet.Float:
		return doc.AppendFloat(nil, float64(v.Float())), nil
	case parquet.Double:
		return doc.AppendFloat(nil, v.Double()), nil
	}
	return doc.AppendBytes(nil, v.ByteArray()), nil
}

func integer(v parquet.Value) int64 {
	if v.Kind() == parquet.Int32 {
		return int64(v.Int32())
	}
	return v.Int64()
}

func decimal(text string) (doc.Raw, error) {
	d, err := doc.ParseDecimal(text)
	return doc.AppendDecimal(nil, d), err
}

func timeOf(n int64, unit format.TimeUnit) time.Time {
	switch unit.Value.(type) {
	case *format.MilliSeconds:
		return time.UnixMilli(n)
	case *format.MicroSeconds:
		return time.UnixMicro(n)
	}
	return time.Unix(0, n)
}

func timestamp(t time.Time) (doc.Raw, error) {
	if year := t.UTC().Year(); year >= 1 && year <= 9999 {
		return doc.AppendTime(nil, t), nil
	}
	if t.Nanosecond()%1e6 != 0 {
		return nil, fmt.Errorf("the timestamp %s is out of range", t.UTC().Format(time.RFC3339Nano))
	}
	return doc.AppendMillis(nil, t.UnixMilli()), nil
}

func float16(bits uint16) float64 {
	exponent, fraction := int(bits>>10&0x1f), float64(bits&0x3ff)
	x := math.Ldexp(1024+fraction, exponent-25)
	switch {
	case exponent == 0:
		x = math.Ldexp(fraction, -24)
	case exponent == 0x1f && fraction == 0:
		x = math.Inf(1)
	case exponent == 0x1f:
		return math.NaN()
	}
	if bits>>15 != 0 {
		return -x
	}
	return x
}
