package wasm

import "fmt"

// Opcodes.
const (
	opUnreachable  = 0x00
	opNop          = 0x01
	opBlock        = 0x02
	opLoop         = 0x03
	opIf           = 0x04
	opElse         = 0x05
	opEnd          = 0x0b
	opBr           = 0x0c
	opBrIf         = 0x0d
	opBrTable      = 0x0e
	opReturn       = 0x0f
	opCall         = 0x10
	opCallIndirect = 0x11
	opDrop         = 0x1a
	opSelect       = 0x1b
	opTypedSelect  = 0x1c
	opLocalGet     = 0x20
	opLocalSet     = 0x21
	opLocalTee     = 0x22
	opGlobalGet    = 0x23
	opGlobalSet    = 0x24
	opFirstLoad    = 0x28
	opFirstStore   = 0x36
	opLastStore    = 0x3e
	opMemorySize   = 0x3f
	opMemoryGrow   = 0x40
	opI32Const     = 0x41
	opI64Const     = 0x42
	opF32Const     = 0x43
	opF64Const     = 0x44
	opFirstNumeric = 0x45
	opI32LtS       = 0x48
	opI32Add       = 0x6a
	opI32Sub       = 0x6b
	opI32Or        = 0x72
	opI32ShrU      = 0x76
	opLastNumeric  = 0xc4
	opPrefix       = 0xfc

	// After opPrefix.
	opLastTruncate = 7
	opMemoryInit   = 8
	opDataDrop     = 9
	opMemoryCopy   = 10
	opMemoryFill   = 11
)

// The meter's globals, counted from the end of the module's own.
const (
	globalFuel    = iota // what is left until the next tick
	globalStack          // what is left of stackBudget
	globalScratch        // the length operand of a bulk instruction
)

const (
	meterModule = "idb.meter"
	meterTick   = "tick"

	// stackBudget bounds the weights of the open frames. A frame weighs about its size in words.
	stackBudget = 1 << 20
	// maxUncharged is the longest path without a charge. A branch can overpay by that much.
	maxUncharged = 64
	// Copying 1<<bytesPerFuelShift bytes costs one unit of fuel.
	bytesPerFuelShift = 2
	// hostCallFuel is the cost of leaving the machine code.
	hostCallFuel = 200
)

// label is an open block, loop or if.
type label struct {
	uncharged int // the most that a branch to it has not paid
	atEntry   int // what was unpaid before an if, and so before its else
	chargeAt  int // for a loop: the offset of its charge's operand in the output
	operands  int // on the stack at its start
	results   int
}

// functionMeter rewrites one function.
//
// Fuel is checked at the function's entry, at each loop header and before each bulk instruction, so every
// cycle passes a check. The meter follows the longest path of unpaid instructions, and inserts a charge
// where it gets too long. A loop header pays for the longest path that branches to it, and the entry for
// the longest that returns. Charging a loop for its whole body would not do: Go compiles every jump to an
// iteration of one loop around the function.
//
// The body is wrapped in a block and return becomes a branch, so one exit gives the frame's weight back.
// Operands are encoded anew, so that wazero cannot read them differently.
type functionMeter struct {
	*rewriter
	body      []byte
	labels    []label
	locals    int
	uncharged int
	joins     int // branches and calls
	blocks    int // about as many as the compiler will make
	operands  int // on the stack; meaningless in unreachable code
}

func (w *rewriter) code() {
	out := &section{}
	w.out[sectionCode] = out
	own := w.functions[w.imports:]
	if w.uint() != len(own) {
		w.fail("the module's functions and bodies differ in number")
	}
	m := functionMeter{rewriter: w}
	for _, sig := range own {
		w.within(func() { out.add(appendBytes(nil, m.function(sig))) })
	}
}

func (m *functionMeter) function(sig signature) []byte {
	if len(m.rest) > maxFunctionBytes {
		m.fail("the module has a function of %d bytes; the limit is %d", len(m.rest), maxFunctionBytes)
	}
	*m = functionMeter{rewriter: m.rewriter, body: m.body[:0], labels: append(m.labels[:0], label{}), locals: len(sig.params)}
	groups := m.count(maxLocals, "locals in a function")
	out := appendUint(nil, groups)
	for range groups {
		n := m.uint()
		out = append(appendUint(out, n), m.valueType())
		m.locals += n
	}
	if m.locals > maxLocals {
		m.fail("the module has %d locals in a function; the limit is %d", m.locals, maxLocals)
	}
	instructions, maxOperands, bytesBefore := 0, 0, m.compilerBytes
	for ; len(m.labels) > 0 && m.err == nil; instructions++ {
		if m.uncharged >= maxUncharged {
			m.body, m.uncharged = m.adjust(m.body, globalFuel, opI32Sub, m.uncharged), 0
		}
		m.instruction()
		maxOperands = max(maxOperands, m.operands)
	}
	complexity := m.joins * (m.locals + m.globals + maxOperands + 1)
	m.complexity += complexity
	m.squaredBlocks += m.blocks * m.blocks
	tooLarge := m.compilerBytes-bytesBefore > maxFunctionCompilerBytes || m.compilerBytes > maxModuleCompilerBytes
	if tooLarge && !m.installed || complexity > maxFunctionComplexity || m.complexity > maxModuleComplexity || m.squaredBlocks > maxSquaredBlocks {
		m.fail("the module is too complex to compile; split its largest functions, or build it with optimization")
	}

	// wazero gives every spilled value its own slot, so a frame grows with the function. The weight also
	// bounds the instructions that run unchecked while a deep recursion returns.
	weight := 16 + m.locals + instructions/8
	out = m.adjust(out, globalFuel, opI32Sub, m.uncharged+4)
	out = m.adjust(out, globalStack, opI32Sub, weight)
	out = m.global(m.global(out, opGlobalGet, globalFuel), opGlobalGet, globalStack)
	out = m.tickIfNegative(append(out, opI32Or))
	result := byte(typeNone)
	if sig.results != "" {
		result = sig.results[0]
	}
	out = append(append(out, opBlock, result), m.body...)
	return append(m.adjust(out, globalStack, opI32Add, weight), opEnd)
}

func (m *functionMeter) instruction() {
	op := m.byte()
	if op != opBlock { // Go opens hundreds at once, and they cost nothing
		m.uncharged++
	}
	m.operands += stackEffect(op)
	m.compilerBytes += compilerBytes(op)
	switch {
	case op >= opFirstNumeric && op <= opLastNumeric, op == opUnreachable, op == opNop, op == opDrop, op == opSelect:
		m.emit(op)
	case op >= opLocalGet && op <= opLocalTee:
		m.emit(op, m.index(m.locals, "local"))
	case op == opGlobalGet || op == opGlobalSet:
		m.emit(op, m.index(m.globals, "global"))
	case op >= opI32Const && op <= opF64Const:
		m.body = append(append(m.body, op), m.literal(op)...)
	case op >= opFirstLoad && op <= opLastStore:
		m.emit(op, m.index(4, "alignment"), m.uint())
	case op == opMemorySize:
		m.emit(op, m.index(1, "memory"))
	case op == opMemoryGrow:
		m.uncharged += hostCallFuel
		m.joins++
		m.emit(op, m.index(1, "memory"))
	case op == opTypedSelect:
		m.emit(op, m.atMost(1, "types in a select"), int(m.valueType()))
	case op == opCall:
		callee, index := m.rewriter.function()
		m.call(callee)
		m.emit(op, index)
	case op == opCallIndirect:
		callee, index := m.typeUse()
		m.call(callee)
		m.emit(op, index, m.index(1, "table"))
	case op == opPrefix:
		m.prefixed()
	default:
		m.control(op)
	}
}

func (m *functionMeter) call(callee signature) {
	m.joins++
	m.operands += len(callee.results) - len(callee.params)
}

func (m *functionMeter) control(op byte) {
	m.joins++
	top := &m.labels[len(m.labels)-1]
	if op != opBlock {
		m.uncharged += m.locals / 32 // where paths meet, variables are moved
		m.blocks++
	}
	switch op {
	case opBlock:
		m.open(op, label{})
	case opIf:
		m.open(op, label{uncharged: m.uncharged, atEntry: m.uncharged})
	case opLoop:
		m.blocks += 2
		m.open(op, label{uncharged: m.uncharged})
		m.body = append(m.global(m.body, opGlobalGet, globalFuel), opI32Const)
		m.labels[len(m.labels)-1].chargeAt = len(m.body)
		m.body = m.global(append(m.body, 0, 0, opI32Sub), opGlobalSet, globalFuel)
		m.body, m.uncharged = m.tickIfNegative(m.global(m.body, opGlobalGet, globalFuel)), 0
	case opElse:
		if top.chargeAt != 0 {
			m.fail("the module has an else without an if")
		}
		top.uncharged, m.uncharged = max(top.uncharged, m.uncharged), top.atEntry
		m.operands = top.operands
		m.emit(op)
	case opEnd:
		if at := top.chargeAt; at != 0 { // two bytes hold any charge
			m.body[at], m.body[at+1] = byte(top.uncharged)|0x80, byte(top.uncharged>>7)
		} else {
			m.uncharged = max(m.uncharged, top.uncharged)
		}
		m.operands, m.labels = top.operands+top.results, m.labels[:len(m.labels)-1]
		m.emit(op)
	case opBrIf:
		m.emit(op, m.branch(m.index(len(m.labels), "label")))
	case opBr:
		m.emit(op, m.branch(m.index(len(m.labels), "label")))
		m.uncharged = 0
	case opReturn:
		m.emit(opBr, m.branch(len(m.labels)-1))
		m.uncharged = 0
	case opBrTable:
		n := m.count(maxFunctionBytes, "branch targets")
		m.joins, m.blocks = m.joins+n, m.blocks+n
		m.emit(op, n)
		for range n + 1 {
			m.body = appendUint(m.body, m.branch(m.index(len(m.labels), "label")))
		}
		m.uncharged = 0
	default:
		m.unsupported(featureOf(op))
	}
}

func (m *functionMeter) open(op byte, l label) {
	result := m.byte()
	if result != typeNone && (result < typeF64 || result > typeI32) {
		m.unsupported("blocks with multiple values, vectors or references")
	}
	if l.operands = m.operands; result != typeNone {
		l.results = 1
	}
	m.body, m.labels = append(m.body, op, result), append(m.labels, l)
}

// branch passes what is unpaid on to a label.
func (m *functionMeter) branch(depth int) int {
	target := &m.labels[len(m.labels)-1-depth]
	target.uncharged = max(target.uncharged, m.uncharged)
	return depth
}

func (m *functionMeter) prefixed() {
	switch op := m.uint(); {
	case op <= opLastTruncate:
		m.emit(opPrefix, op)
	case op == opDataDrop:
		m.emit(opPrefix, op, m.uint())
	case op == opMemoryInit:
		m.chargeLength()
		m.emit(opPrefix, op, m.uint(), m.index(1, "memory"))
	case op == opMemoryCopy:
		m.chargeLength()
		m.emit(opPrefix, op, m.index(1, "memory"), m.index(1, "memory"))
	case op == opMemoryFill:
		m.chargeLength()
		m.emit(opPrefix, op, m.index(1, "memory"))
	default:
		m.unsupported("table instructions")
	}
}

// chargeLength pays for the length on top of the operand stack, and leaves it there.
func (m *functionMeter) chargeLength() {
	m.uncharged += 16
	m.joins, m.blocks = m.joins+3, m.blocks+2
	m.operands -= 3
	b := m.global(m.body, opGlobalSet, globalScratch)
	b = m.global(m.global(b, opGlobalGet, globalFuel), opGlobalGet, globalScratch)
	b = m.global(append(appendConst(b, bytesPerFuelShift), opI32ShrU, opI32Sub), opGlobalSet, globalFuel)
	b = m.tickIfNegative(m.global(b, opGlobalGet, globalFuel))
	m.body = m.global(b, opGlobalGet, globalScratch)
}

func (m *functionMeter) emit(op byte, operands ...int) {
	m.body = append(m.body, op)
	for _, v := range operands {
		m.body = appendUint(m.body, v)
	}
}

func (m *functionMeter) global(dst []byte, op byte, global int) []byte {
	return appendUint(append(dst, op), m.globals+global)
}

// adjust adds an amount to one of the meter's globals, or subtracts it.
func (m *functionMeter) adjust(dst []byte, global int, op byte, amount int) []byte {
	return m.global(append(appendConst(m.global(dst, opGlobalGet, global), amount), op), opGlobalSet, global)
}

func (m *functionMeter) tickIfNegative(dst []byte) []byte {
	return append(appendUint(append(dst, opI32Const, 0, opI32LtS, opIf, typeNone, opCall), m.imports), opEnd)
}

// stackEffect is how an instruction changes the number of operands, without a callee's share.
func stackEffect(op byte) int {
	within := func(first, last byte) bool { return op >= first && op <= last }
	switch {
	case op == opLocalGet, op == opGlobalGet, op == opMemorySize, within(opI32Const, opF64Const):
		return 1
	case op == opIf, op == opBrIf, op == opCallIndirect, op == opDrop, op == opLocalSet, op == opGlobalSet:
		return -1
	case within(0x46, 0x4f), within(0x51, 0x66): // comparisons
		return -1
	case within(0x6a, 0x78), within(0x7c, 0x8a), within(0x92, 0x98), within(0xa0, 0xa6): // binary arithmetic
		return -1
	case op == opSelect, op == opTypedSelect, within(opFirstStore, opLastStore):
		return -2
	}
	return 0
}

// compilerBytes is about how much wazero allocates to compile an instruction. One that can trap, or that treats
// NaN and large numbers specially, becomes several blocks of machine code.
func compilerBytes(op byte) int64 {
	within := func(first, last byte) bool { return op >= first && op <= last }
	switch {
	case within(0xa8, 0xab), within(0xae, 0xb1), op == opPrefix: // conversions to integers, and bulk instructions
		return 10 << 10
	case within(opFirstLoad, opLastStore), op == opCallIndirect, op == opMemoryGrow:
		return 5 << 10
	case within(0x6d, 0x70), within(0x7f, 0x82): // integer division
		return 5 << 10
	case within(0x96, 0x98), within(0xa4, 0xa6), op == 0xb5, op == 0xba: // min, max, copysign, and conversions of uint64
		return 3 << 10
	case op == opCall, op == opMemorySize:
		return 2 << 10
	}
	return 512
}

// featureOf names the proposal that an unsupported opcode belongs to.
func featureOf(op byte) string {
	switch op {
	case 0x06, 0x07, 0x08, 0x09, 0x0a, 0x18, 0x19, 0x1f:
		return "exception handling"
	case 0x12, 0x13, 0x15:
		return "tail calls"
	case 0x14, 0x25, 0x26, 0xd0, 0xd1, 0xd2, 0xd3, 0xd4, 0xd5, 0xd6:
		return "reference types"
	case 0xfb:
		return "garbage-collected types"
	case 0xfd:
		return "SIMD"
	case 0xfe:
		return "threads"
	}
	return fmt.Sprintf("the unknown instruction %#02x", op)
}
