// The name of this file is the name of the import module.

export declare function read(buffer: usize): void;
export declare function result(value: usize, length: i32): void;
export declare function fail(message: usize, length: i32): void;
export declare function log(line: usize, length: i32): void;
export declare function host(message: usize, length: i32): i32;
