// The AAR for Android, from the same sources as the JAR. `make -C clients package-android` builds it.

import org.jetbrains.kotlin.gradle.dsl.JvmTarget
import org.jetbrains.kotlin.gradle.dsl.KotlinVersion

plugins {
    id("com.android.library") version "8.13.2"
    kotlin("android") version "2.3.20"
    `maven-publish`
}

group = "quorumvault"
version = "0.11.0"

repositories {
    google()
    mavenCentral()
}

dependencies {
    implementation("org.jetbrains.kotlinx:kotlinx-coroutines-core:1.8.0") // the same version as for the JAR
    androidTestImplementation("androidx.test:runner:1.7.0")
    androidTestImplementation("junit:junit:4.13.2")
}

android {
    namespace = "quorumvault.android"
    compileSdk = 36
    defaultConfig {
        minSdk = 29 // Android 10 is the first version with TLS 1.3.
        testInstrumentationRunner = "androidx.test.runner.AndroidJUnitRunner"
        consumerProguardFiles("../src/main/resources/META-INF/proguard/quorumvault.pro")
    }
    sourceSets.getByName("main") {
        manifest.srcFile("AndroidManifest.xml")
        java.srcDir("../src/main/kotlin")
        resources.srcDir("../src/main/resources") // the licence notices
        jniLibs.srcDir("jniLibs")
    }
    compileOptions {
        sourceCompatibility = JavaVersion.VERSION_1_8
        targetCompatibility = JavaVersion.VERSION_1_8
    }
    publishing {
        singleVariant("release") { withSourcesJar() }
    }
}

kotlin {
    // Apps on Kotlin 2.1 can read neither a newer library nor the newer standard library that it would bring.
    coreLibrariesVersion = "2.1.0"
    compilerOptions {
        languageVersion = KotlinVersion.KOTLIN_2_1
        apiVersion = KotlinVersion.KOTLIN_2_1
        jvmTarget = JvmTarget.JVM_1_8
    }
}

publishing {
    publications.create<MavenPublication>("android") {
        afterEvaluate { from(components["release"]) }
        pom {
            name = "Quorumvault for Android"
            description = "Keeps the key of an encrypted backup in a Quorumvault, under a password."
            licenses { license { name = "Apache-2.0" } }
        }
    }
}
