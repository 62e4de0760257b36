/** `kvorum/mirror` */
export {};
