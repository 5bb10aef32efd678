//go:build !purego

#include "textflag.h"

// func sumBlockAVX2(block, table *byte, n int, sums *[blockRows]uint16, least int) uint32
TEXT ·sumBlockAVX2(SB), NOSPLIT, $0-44
	MOVQ block+0(FP), SI
	MOVQ table+8(FP), DI
	MOVQ n+16(FP), CX
	MOVQ sums+24(FP), DX
	MOVL $0x0f0f0f0f, AX
	VMOVD AX, X7
	VPBROADCASTD X7, Y7
	VPXOR Y6, Y6, Y6
	VPXOR Y0, Y0, Y0 // rows 0-7 and 16-23
	VPXOR Y1, Y1, Y1 // rows 8-15 and 24-31

column:
	PREFETCHT0 1536(SI)
	VMOVDQU (SI), Y2
	VPSRLW $4, Y2, Y3
	VPAND Y7, Y2, Y2
	VPAND Y7, Y3, Y3
	VBROADCASTI128 (DI), Y4
	VBROADCASTI128 16(DI), Y5
	VPSHUFB Y2, Y4, Y2
	VPSHUFB Y3, Y5, Y3
	VPADDB Y2, Y3, Y2
	VPUNPCKLBW Y6, Y2, Y3
	VPUNPCKHBW Y6, Y2, Y2
	VPADDW Y3, Y0, Y0
	VPADDW Y2, Y1, Y1
	ADDQ $32, SI
	ADDQ $32, DI
	SUBQ $32, CX
	JG column

	VMOVDQU X0, (DX)
	VMOVDQU X1, 16(DX)
	VEXTRACTI128 $1, Y0, 32(DX)
	VEXTRACTI128 $1, Y1, 48(DX)

	// A sum is at least the bound if it is the maximum of both. Packing restores the order of the rows.
	MOVQ least+32(FP), AX
	VMOVD AX, X2
	VPBROADCASTW X2, Y2
	VPMAXUW Y0, Y2, Y3
	VPMAXUW Y1, Y2, Y4
	VPCMPEQW Y0, Y3, Y3
	VPCMPEQW Y1, Y4, Y4
	VPACKSSWB Y4, Y3, Y3
	VPMOVMSKB Y3, AX
	MOVL AX, ret+40(FP)
	VZEROUPPER
	RET

// func dotLevelsAVX2(levels *byte, weights *int8, n int) int32
TEXT ·dotLevelsAVX2(SB), NOSPLIT, $0-28
	MOVQ levels+0(FP), SI
	MOVQ weights+8(FP), DI
	MOVQ n+16(FP), CX
	LEAQ (DI)(CX*1), DX // the weights of the upper halves
	MOVL $0x0f0f0f0f, AX
	VMOVD AX, X7
	VPBROADCASTD X7, Y7
	MOVL $0x00010001, AX
	VMOVD AX, X6
	VPBROADCASTD X6, Y6
	VPXOR Y0, Y0, Y0

levels:
	VMOVDQU (SI), Y2
	VPSRLW $4, Y2, Y3
	VPAND Y7, Y2, Y2
	VPAND Y7, Y3, Y3
	VPMADDUBSW (DI), Y2, Y2
	VPMADDUBSW (DX), Y3, Y3
	VPADDW Y2, Y3, Y2 // at most 4 · 15 · 127
	VPMADDWD Y6, Y2, Y2
	VPADDD Y2, Y0, Y0
	ADDQ $32, SI
	ADDQ $32, DI
	ADDQ $32, DX
	SUBQ $32, CX
	JG levels

	VEXTRACTI128 $1, Y0, X1
	VPADDD X1, X0, X0
	VPHADDD X0, X0, X0
	VPHADDD X0, X0, X0
	VMOVD X0, AX
	MOVL AX, ret+24(FP)
	VZEROUPPER
	RET
